
// The page of the events, with one line for the events of each command: `#page=events&text=late&until=09:41`.

/** @typedef {{revision: number, date: string | null, stream: string, events: unknown[]}} Command */
/** @typedef {{commands?: Command[], next?: string | null, mistake?: string}} EventPage */

/** How many commands a search reads at a time, which is the most that the node sends. */
const STEP_COMMANDS = 1000;

/** The methods that stream events. */
const STREAMS = (document.body.dataset.streams ?? "").split(" ").filter((name) => name !== "");
const EVENT_COLUMNS = ["Revision", "Date", ...(STREAMS.length > 1 ? ["Stream"] : []), "Event"];

const eventPager = new Pager("events");
/** @type {Command[]} The newest events that have arrived, for a caller who may follow them but not read the state. */
let arrived = [];
/** @type {string | undefined} Why that caller cannot follow them. */
let streamMistake;
/** @type {Promise<EventPage | null> | null} The search that the address names, once it has begun. */
let eventSearch = null;

/**
 * The node keeps no caller with an event, so this says how to look it up.
 * @param {string} revision
 */
function callerFact(revision) {
  const command = element("code", { textContent: `log --since ${revision} --until ${revision}` });
  return element("p", { className: "quiet" }, "The command ", command, " shows the call and its caller.");
}

/**
 * @param {Command} command
 * @returns {Line}
 */
function commandLine({ revision, date, stream, events }) {
  const value = events.length === 1 ? events[0] : events;
  const count = events.length === 1 ? [] : [mark(counted(events.length, "event"), "plain"), " "];
  return {
    cells: [
      brief(revision),
      date ? dateElement(date) : "no date",
      ...(STREAMS.length > 1 ? [oneLine(stream)] : []),
      element("span", {}, ...count, briefElement(value)),
    ],
    // The node finds events only by their page. The revision tells the links apart, so that one can keep the focus.
    href: linkTo({ revision: brief(revision) }),
    open() {
      showDetails({ title: `${stream} at revision ${brief(revision)}`, value, facts: [callerFact(brief(revision))] });
    },
  };
}

/** @param {Command[]} commands */
function showCommands(commands) {
  const lines = commands.map(commandLine);
  // Long events need all the width that is left. Short ones would leave most of it empty, so the columns share it.
  const areShort = lines.every(({ cells }) =>
    /** @type {Element} */ (cells.at(-1)).textContent.length <= NARROW_CHARACTERS_MAX);
  $("#events").classList.toggle("spread", areShort);
  showGrid($("#events"), EVENT_COLUMNS, lines);
}

/**
 * Reads a time such as `2030-05-17 09:41:54.250Z`. Without a day it is of today, and without a zone it is in UTC, like
 * all times on the page.
 * @param {string} text
 * @returns {number} Milliseconds since 1970, or `NaN`.
 */
function parseTime(text) {
  const form = /^(?:(\d{4}-\d\d-\d\d)[ T])?(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[+-]\d\d:\d\d)?$/;
  const match = text.trim().toUpperCase().match(form);
  if (match === null) return NaN;
  const [, day = new Date().toISOString().slice(0, 10), hour, rest, zone = "Z"] = match;
  // A browser reads February 30 as a day in March.
  if (!new Date(day).toJSON()?.startsWith(day)) return NaN;
  return Date.parse(`${day}T${hour.padStart(2, "0")}${rest}${zone}`);
}

const isSearching = () => address().has("text") || address().has("until");

/** @returns {string | undefined} Why the time in the address cannot be read. */
function timeMistake() {
  const until = address().get("until");
  if (until === null || !Number.isNaN(parseTime(until))) return undefined;
  return `“${oneLine(until)}” is not a valid time. Write it as 2030-05-17 09:41:54Z, or as 09:41 for today.`;
}

/** @returns {(command: Command) => boolean} Whether a command has the address's text, and is not after its time. */
function wantedCommands() {
  const text = (address().get("text") ?? "").toLowerCase();
  const until = address().get("until");
  const untilMs = until === null ? Infinity : parseTime(until);
  /** @param {unknown} value */
  const hasText = (value) => (typeof value === "string" ? value : JSON.stringify(value)).toLowerCase().includes(text);
  return ({ date, stream, events }) => {
    // An event without a date may be from any time, so it stays.
    if (date !== null && Date.parse(date) > untilMs) return false;
    // The list names the stream only if there are several.
    return events.some(hasText) || (STREAMS.length > 1 && hasText(stream));
  };
}

/**
 * Reads back through the node's events until a page of wanted ones is full. The node keeps 4 MiB for each stream, so
 * this ends soon.
 * @returns {Promise<EventPage | null>} `null` if the address has changed meanwhile.
 */
async function searchEvents() {
  if (timeMistake() !== undefined) return { mistake: timeMistake() };
  $("#events-facts").textContent = "Searching…";
  const isWanted = wantedCommands();
  const found = [];
  let cursor = address().get("cursor");
  do {
    const step = await readAddressed("events", { cursor, limit: STEP_COMMANDS });
    if (step === null || step.mistake !== undefined) return step;
    found.push(...step.commands.filter(isWanted));
    cursor = step.next;
  } while (cursor !== null && found.length <= PAGE_ITEMS);
  if (found.length <= PAGE_ITEMS) return { commands: found, next: null };
  const commands = found.slice(0, PAGE_ITEMS);
  // The node's cursor for events is the revision before which to go on.
  return { commands, next: brief(commands.at(-1).revision) };
}

/** @returns {Promise<EventPage | null>} */
async function readEvents() {
  if (!isSearching()) return readAddressed("events", { cursor: address().get("cursor"), limit: PAGE_ITEMS });
  // A search may read all events, which is too much to repeat every two seconds.
  eventSearch ??= searchEvents();
  const awaited = eventSearch;
  try {
    const page = await awaited;
    return awaited === eventSearch ? page : null;
  } catch (error) {
    // The next refresh tries again.
    if (awaited === eventSearch) eventSearch = null;
    throw error;
  }
}

function storedEventsTitle() {
  if (isSearching()) return "The events that were found, newest first";
  return address().has("cursor") ? "Earlier events, newest first" : "The latest events, newest first";
}

function whyNoStoredEvents() {
  if (STREAMS.length === 0) return "This service has no events.";
  if (isSearching()) return "None of the events that the node still has matches.";
  return address().has("cursor") ? "The node no longer has these events." : "No events yet.";
}

async function showStoredEvents() {
  const page = await readEvents();
  if (page === null) return;
  const { commands = [], next = null, mistake } = page;
  $("#events-facts").textContent = storedEventsTitle();
  showCommands(commands);
  eventPager.show(next);
  explainEmpty("events", mistake, whyNoStoredEvents());
}

function showArrivedEvents() {
  if (openPage !== eventsPage) return;
  announce($("#state-note"), "", "");
  $("#events-page").hidden = false;
  $("#events-page").classList.remove("old");
  $("#events-facts").textContent = "New events appear here while the console is open";
  showCommands(timeMistake() === undefined ? arrived.filter(wantedCommands()) : []);
  eventPager.show(null);
  const none = isSearching() ? "No new event matches." : "No new events yet.";
  explainEmpty("events", streamMistake ?? timeMistake(), none);
}

async function showEvents() {
  if (!isStateClosed() || STREAMS.length === 0) await showState(showStoredEvents);
  if (isStateClosed() && STREAMS.length > 0) showArrivedEvents();
}

/** @param {string} stream */
async function followEvents(stream) {
  /** @type {number | undefined} */
  let after;
  /** @param {Pick<Command, "revision" | "events">} item */
  const take = ({ revision, events }) => {
    after = revision;
    streamMistake = undefined;
    if (!isStateClosed()) return;
    if (events.length > 0)
      arrived = [{ revision, events, stream, date: new Date().toISOString() }, ...arrived].slice(0, PAGE_ITEMS);
    showArrivedEvents();
  };
  for (;;) {
    if (isStateClosed()) {
      await follow(stream, take, { after }, parseExactly).catch((error) => {
        if (error.code === "out_of_range") after = undefined;
        streamMistake = escapeHidden(error.message);
      });
    }
    await pause(RETRY_MS);
  }
}

/** @type {Page} */
const eventsPage = {
  name: "events",
  title: "Events",
  claims: () => false,
  setUp() {
    setUpGrid($("#events"));
    $("#find-events").addEventListener("submit", (event) => {
      event.preventDefault();
      const text = $("#event-text").value || null;
      const until = $("#event-until").value.trim() || null;
      go(newLink({ page: "events", text, until }));
    });
    for (const stream of STREAMS) followEvents(stream);
  },
  open() {
    closeDetails();
    eventSearch = null;
    $("#event-text").value = address().get("text") ?? "";
    $("#event-until").value = address().get("until") ?? "";
    return showEvents();
  },
  refresh: showEvents,
  leave: closeDetails,
  onToken() {
    arrived = [];
    eventSearch = null;
  },
  isClosed: () => isStateClosed() && STREAMS.length === 0,
};
