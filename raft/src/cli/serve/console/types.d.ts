// What JSDoc cannot declare. Only the type checker reads this file.

/** The elements of the HTML files that are more than an `HTMLElement`, by the selector that `$` gets. */
interface Elements {
  "#backup": HTMLButtonElement;
  "#event-text": HTMLInputElement;
  "#event-until": HTMLInputElement;
  "#events": HTMLTableElement;
  "#filter": HTMLFormElement;
  "#filter-field": HTMLInputElement;
  "#filter-operator": HTMLSelectElement;
  "#filter-value": HTMLInputElement;
  "#find-events": HTMLFormElement;
  "#find-timer": HTMLFormElement;
  "#find-use": HTMLFormElement;
  "#jump": HTMLFormElement;
  "#jump-key": HTMLInputElement;
  "#jump-mode": HTMLSelectElement;
  "#methods": HTMLTableElement;
  "#node": HTMLSelectElement;
  "#only-failed": HTMLInputElement;
  "#row-copy": HTMLButtonElement;
  "#row-dialog": HTMLDialogElement;
  "#row-unfold": HTMLInputElement;
  "#rows": HTMLTableElement;
  "#scan-action": HTMLButtonElement;
  "#scan-progress": HTMLProgressElement;
  "#theme": HTMLButtonElement;
  "#timer-key": HTMLInputElement;
  "#timers": HTMLTableElement;
  "#token": HTMLButtonElement;
  "#token-dialog": HTMLDialogElement;
  "#token-input": HTMLInputElement;
  "#use-caller": HTMLInputElement;
  "#use-key": HTMLInputElement;
  "#uses": HTMLTableElement;
  "#quota meter": HTMLMeterElement;
  "#reverse input": HTMLInputElement;
  [tab: `#${string}-tab`]: HTMLAnchorElement;
}

type ElementAt<Selector> = Selector extends keyof Elements ? Elements[Selector] : HTMLElement;

/** TypeScript does not know yet how a browser keeps the digits of a number. */
interface JSON {
  parse(text: string, reviver: (key: string, value: unknown, context: { source: string }) => unknown): any;
  rawJSON(text: string): object;
  isRawJSON(value: unknown): boolean;
}
