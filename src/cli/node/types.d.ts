// Only the type checker reads this file.

/** Adds the elements of keys.html and dialogs.html to those that all consoles have. */
interface Elements {
  "#close": HTMLButtonElement;
  "#confirm": HTMLDialogElement;
  "#editor": HTMLDialogElement;
  "#format": HTMLInputElement;
  "#key": HTMLInputElement;
  "#keys": HTMLTableElement;
  "#link": HTMLAnchorElement;
  "#more": HTMLButtonElement;
  "#new": HTMLButtonElement;
  "#prefix": HTMLInputElement;
  "#remove": HTMLButtonElement;
  "#save": HTMLButtonElement;
  "#search": HTMLFormElement;
  "#value": HTMLTextAreaElement;
}
