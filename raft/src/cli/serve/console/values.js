
// Writes values and dates for people: on one line for a list, and formatted for the details.

/** The longest text in a cell. The widest screen shows about this much. */
const SHOWN_CHARACTERS = 300;
/** JSON within a text is recognized up to this length, and values are indented up to this depth. */
const EMBEDDED_CHARACTERS_MAX = 2 ** 18;
const DEPTH_MAX = 20;

/** Whether this browser can parse a number without rounding it. */
const KEEPS_DIGITS = "rawJSON" in JSON;

/**
 * Parses JSON. A number that JavaScript would write differently, such as one above 2^53, keeps its digits.
 * @param {string} json
 */
function parseExactly(json) {
  return JSON.parse(json, (_key, value, context) => {
    const isRounded = KEEPS_DIGITS && typeof value === "number" && String(value) !== context.source;
    return isRounded ? JSON.rawJSON(context.source) : value;
  });
}

/**
 * @param {unknown} value
 * @returns {"null" | "boolean" | "number" | "string" | "list" | "record"}
 */
function kindOf(value) {
  if (value === null) return "null";
  if (KEEPS_DIGITS && JSON.isRawJSON(value)) return "number";
  if (Array.isArray(value)) return "list";
  return typeof value === "object" ? "record" : /** @type {"boolean" | "number" | "string"} */ (typeof value);
}

/**
 * The record or the list whose JSON a text is, if any.
 * @param {unknown} value
 */
function embeddedIn(value) {
  if (typeof value !== "string" || value.length > EMBEDDED_CHARACTERS_MAX || !/^\s*[[{]/.test(value)) return undefined;
  try {
    const embedded = parseExactly(value);
    // This throws if it is nested too deeply to be written again.
    JSON.stringify(embedded);
    return embedded;
  } catch {
    return undefined;
  }
}

/** @param {string} text */
const shortened = (text) =>
  text.length > SHOWN_CHARACTERS ? `${text.slice(0, SHOWN_CHARACTERS).toWellFormed()}…` : text;

/** @param {string} text A name or a message, which is to fit on one line. */
const oneLine = (text) => escapeHidden(shortened(text));

/** @param {string} text It needs quotes if it could be taken for another value, or if not all of it could be seen. */
function needsQuotes(text) {
  const looksLikeJson = /^(null|true|false|-?\d+(\.\d+)?(e[+-]?\d+)?|["[{].*)$/is.test(text);
  return looksLikeJson || text === "" || text !== text.trim() || text.search(HIDDEN) >= 0;
}

/**
 * A value on one line. A text has no quotes unless it needs them, and JSON within it no backslashes.
 * @param {unknown} value
 */
function brief(value) {
  if (typeof value !== "string") return oneLine(JSON.stringify(value));
  const embedded = embeddedIn(value);
  if (embedded !== undefined) return brief(embedded);
  const start = shortened(value);
  return needsQuotes(start) ? escapeAll(start) : start;
}

/** @param {unknown} value */
const briefElement = (value) => element("span", { className: kindOf(value), textContent: brief(value) });

/** @param {string} textContent */
const mark = (textContent, tone = "") => element("span", { className: `mark ${tone}`, textContent });

/**
 * A value as indented JSON in colours.
 * @param {any} value
 * @param {{unfoldsTexts: boolean}} options Whether JSON within a text is formatted too.
 * @returns {Node}
 */
function formatted(value, options, depth = 0) {
  const parts = new DocumentFragment();
  const embedded = options.unfoldsTexts && depth < DEPTH_MAX ? embeddedIn(value) : undefined;
  if (embedded !== undefined) {
    parts.append(element("span", { className: "embedded" }), formatted(embedded, options, depth));
    return parts;
  }
  const kind = kindOf(value);
  const entries = kind === "list" || kind === "record" ? Object.entries(value) : [];
  if (entries.length === 0 || depth >= DEPTH_MAX)
    return element("span", { className: kind, textContent: escapeAll(value) });
  parts.append(kind === "list" ? "[" : "{");
  for (const [place, [name, inner]] of entries.entries()) {
    parts.append(`${place > 0 ? "," : ""}\n${"  ".repeat(depth + 1)}`);
    if (kind === "record") parts.append(element("span", { className: "name", textContent: escapeAll(name) }), ": ");
    parts.append(formatted(inner, options, depth + 1));
  }
  parts.append(`\n${"  ".repeat(depth)}${kind === "list" ? "]" : "}"}`);
  return parts;
}

/**
 * A length of time in its largest unit, such as `5 min`.
 * @param {number} ms
 */
function roughly(ms) {
  const units = Object.entries({ d: 86400000, h: 3600000, min: 60000, s: 1000 });
  const [name, length] = units.find(([, length]) => ms >= 2 * length) ?? units[units.length - 1];
  return `${Math.round(ms / length).toLocaleString("en")} ${name}`;
}

/**
 * A date in UTC, as `--until` reads it. It keeps its milliseconds, which tell calls apart. The tooltip has the reader's
 * own zone.
 * @param {string} date
 */
function dateElement(date) {
  return element("time", { dateTime: date, title: new Date(date).toString(), textContent: date.replace("T", " ") });
}

/** @typedef {{key: string, due: string | null, failed: boolean, method: string, arguments: unknown}} Timer */

/** @param {Timer} timer */
const dueDate = ({ due }) => (due === null ? "after the year 9999" : dateElement(due));

/**
 * How a timer stands at the date `now`.
 * @param {Timer} timer
 * @param {string} now
 */
function dueState({ due, failed }, now) {
  if (failed) return mark("failed", "bad");
  if (due === null) return "";
  const left = Date.parse(due) - Date.parse(now);
  return left < 0
    ? mark(`${roughly(-left)} late`)
    : element("span", { className: "aside", textContent: `in ${roughly(left)}` });
}
