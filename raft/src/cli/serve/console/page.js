
"use strict";

// What all pages share: elements, calls, the theme and the token. All texts become text nodes, never HTML.

/**
 * An element that the page is known to have.
 * @template {string} Selector
 * @param {Selector} selector
 */
const $ = (selector) => /** @type {ElementAt<Selector>} */ (document.querySelector(selector));

/** The interval between two looks at the metrics, and how many of them the curves show. */
const LOOK_EVERY_MS = 2000;
const FIRST_LOOK_MS = 500;
const POINTS = 60;
/** The pause before a broken stream is opened again. */
const RETRY_MS = 1000;
/** A stream without even a sign of life for this long is broken: there is one every 5 s. */
const SILENT_MS = 15000;
/** A node that takes longer for its status counts as gone. */
const STATUS_MS = 2500;
/** How long the browser has to begin saving a file. */
const SAVE_MS = 60000;
const TITLE = document.title;

/**
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {Partial<HTMLElementTagNameMap[Name]>} properties
 * @param {(Node | string)[]} children
 * @returns {HTMLElementTagNameMap[Name]}
 */
function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

/**
 * Sets the class and the text of a status. Screen readers repeat one whenever it is set, so only if it changes.
 * @param {HTMLElement} status
 * @param {string} className
 * @param {string} textContent
 */
function announce(status, className, textContent) {
  if (status.textContent !== textContent) Object.assign(status, { className, textContent });
}

/**
 * Replaces the children of an element unless they look the same. The link with the focus keeps it.
 * @param {Element} parent
 * @param {Element[]} children
 */
function update(parent, children) {
  if (children.map((child) => child.outerHTML).join("") === parent.innerHTML) return;
  const focused = parent.contains(document.activeElement) ? document.activeElement?.getAttribute("href") : null;
  parent.replaceChildren(...children);
  [...parent.querySelectorAll("a")]
    .find((link) => link.getAttribute("href") === focused)
    ?.focus({ preventScroll: true });
}

/**
 * Has the browser save a file.
 * @param {string} name
 * @param {string} type
 * @param {BlobPart[]} pieces
 */
function saveFile(name, type, pieces) {
  const href = URL.createObjectURL(new Blob(pieces, { type }));
  element("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVE_MS);
}

/** Characters that a page would hide, or that would reorder the text around them. Not the joiners, which emoji need. */
const HIDDEN = /[\p{Cc}\p{Bidi_Control}\u00ad\u200b\u2028\u2029\u2060\ufeff]/gu;
/** @param {string} text */
const escapeHidden = (text) => text.replace(HIDDEN, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);
/** @param {unknown} text */
const escapeAll = (text) => escapeHidden(JSON.stringify(text));

/** @param {number} ms */
const pause = (ms) => new Promise((resume) => setTimeout(resume, ms));
/**
 * A pause of about this length. Regular requests could reach the same nodes of a round-robin balancer forever.
 * @param {number} ms
 */
const pauseAbout = (ms) => pause(ms * (0.75 + Math.random() / 2));

/** @param {Date} date To the second, in UTC and with its zone: a bare time would be misread by `--until`. */
const inUtc = (date) => date.toISOString().replace("T", " ").replace(/\.\d+Z$/, "Z");

/**
 * @param {number} count
 * @param {string} one
 */
const counted = (count, one, many = `${one}s`) => `${count.toLocaleString("en")} ${count === 1 ? one : many}`;

// Calls.

let token = sessionStorage.getItem("token");
/** @type {string | null | undefined} The token that the node has refused last. The page asks for another one once. */
let refusedToken;

/**
 * Calls a method. Behind a load balancer, each call may reach another node.
 * @param {string} method
 * @param {object} body
 * @param {{headers?: Record<string, string>, signal?: AbortSignal}} options
 */
async function request(method, body, { headers: own = {}, signal = AbortSignal.timeout(SILENT_MS) } = {}) {
  /** @type {Record<string, string>} */
  const headers = { "Content-Type": "application/json", Accept: "application/json", ...own };
  const sent = token;
  if (sent) headers.Authorization = `Bearer ${sent}`;
  const response = await fetch(method, { method: "POST", headers, body: JSON.stringify(body), signal });
  if (response.ok) return response;
  const error = await response.json().catch(() => ({}));
  /** @type {Failure} */
  const failure = new Error(error.message ?? `${response.status} ${response.statusText}`);
  failure.code = error.code;
  if (error.code === "unauthenticated" && sent === token && refusedToken !== token) {
    refusedToken = token;
    $("#token").hidden = false;
    askForToken(token ? "The node does not accept this token." : "");
  }
  throw failure;
}

/**
 * Fetches a page of the node, such as its status.
 * @param {string} path
 * @param {number} ms How long that may take.
 */
const fetchPage = (path, ms) =>
  fetch(path, { headers: token ? { Authorization: `Bearer ${token}` } : {}, signal: AbortSignal.timeout(ms) });

/**
 * Whether a call was refused because its caller is unknown, or may not make it.
 * @param {Failure} failure
 */
const isRefusal = ({ code }) => code === "unauthenticated" || code === "permission_denied";

/**
 * @param {string} method
 * @param {object} body
 */
const call = async (method, body) => (await request(method, body)).json();

/**
 * Calls `take` with each item of a stream, until it ends. Throws unless it is complete.
 * @param {string} method
 * @param {(item: any) => void} take
 * @param {object} message
 * @param {(line: string) => any} parse
 */
async function follow(method, take, message = {}, parse = JSON.parse) {
  const silence = new AbortController();
  const listen = () => setTimeout(() => silence.abort(), SILENT_MS);
  let timer = listen();
  // A browser keeps the pages that were left for its back button. Their streams would use up its six connections.
  addEventListener("pagehide", () => silence.abort(), { signal: silence.signal });
  try {
    const response = await request(method, message, {
      headers: { Accept: "application/jsonl" },
      signal: silence.signal,
    });
    const body = /** @type {NonNullable<Response["body"]>} */ (response.body);
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const { done, value } = await reader.read();
      if (done) throw new Error("The connection closed early.");
      clearTimeout(timer);
      timer = listen();
      const lines = (rest + value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) {
        const { item, end } = parse(line);
        if (end?.error) throw Object.assign(new Error(end.error.message), { code: end.error.code });
        if (end) return;
        if (item !== undefined) take(item);
      }
    }
  } finally {
    clearTimeout(timer);
    silence.abort();
  }
}

// The bar.

function setUpTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const root = document.documentElement;
  const chosen = localStorage.getItem("theme");
  if (chosen === "dark" || chosen === "light") root.dataset.theme = chosen;
  const other = () => (root.dataset.theme ?? (system.matches ? "dark" : "light")) === "dark" ? "light" : "dark";
  const show = () => { $("#theme").textContent = other() === "dark" ? "Dark" : "Light"; };
  $("#theme").addEventListener("click", () => {
    root.dataset.theme = other();
    localStorage.setItem("theme", root.dataset.theme);
    show();
  });
  system.addEventListener("change", show);
  show();
}

/** @param {string} reason */
function askForToken(reason) {
  if ($("#token-dialog").open) return;
  $("#token-state").textContent = reason;
  $("#token-dialog").returnValue = "";
  $("#token-dialog").showModal();
}

/** @param {() => void} onToken */
function setUpToken(onToken) {
  $("#token").addEventListener("click", () => askForToken(""));
  $("#token-dialog").addEventListener("close", () => {
    if ($("#token-dialog").returnValue !== "use") return;
    token = $("#token-input").value.trim().replace(/^bearer\s+/i, "");
    sessionStorage.setItem("token", token);
    onToken();
  });
  $("#token").hidden = !token;
}
