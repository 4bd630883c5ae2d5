
// The page of the events, with one line for the events of each command: `#page=events`.

/** @typedef {{revision: number, date: string | null, stream: string, events: unknown[]}} Command */

/** The methods that stream events. */
const STREAMS = document.body.dataset.streams.split(" ").filter((name) => name !== "");
const EVENT_COLUMNS = ["Revision", "Date", ...(STREAMS.length > 1 ? ["Stream"] : []), "Event"];

const eventPager = new Pager("events");
/** @type {Command[]} The newest events that have arrived, for a caller who may follow them but not read the state. */
let arrived = [];
/** @type {string | undefined} Why that caller cannot follow them. */
let streamMistake;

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
    open: () => showDetails({ title: `${stream} at revision ${brief(revision)}`, value }),
  };
}

/** @param {Command[]} commands */
const showCommands = (commands) => showGrid($("#events"), EVENT_COLUMNS, commands.map(commandLine));

async function showStoredEvents() {
  const page = await readAddressed("events", { cursor: address().get("cursor"), limit: PAGE_ITEMS });
  if (page === null) return;
  const { commands = [], next = null, mistake } = page;
  $("#events-facts").textContent = address().has("cursor")
    ? "Earlier events, newest first"
    : "The latest events, newest first";
  showCommands(commands);
  eventPager.show(next);
  const none = address().has("cursor") ? "The node no longer has these events." : "No events yet.";
  explainEmpty("events", mistake, STREAMS.length === 0 ? "This service has no events." : none);
}

function showArrivedEvents() {
  if (openPage !== eventsPage) return;
  announce($("#state-note"), "", "");
  $("#events-page").hidden = false;
  $("#events-page").classList.remove("old");
  $("#events-facts").textContent = "New events appear here while the console is open";
  showCommands(arrived);
  eventPager.show(null);
  explainEmpty("events", streamMistake, "No new events yet.");
}

async function showEvents() {
  if (!isStateClosed() || STREAMS.length === 0) await showState(showStoredEvents);
  if (isStateClosed() && STREAMS.length > 0) showArrivedEvents();
}

/** @param {string} stream */
async function followEvents(stream) {
  let after;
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
    for (const stream of STREAMS) followEvents(stream);
  },
  open() {
    closeDetails();
    return showEvents();
  },
  refresh: showEvents,
  leave: closeDetails,
  onToken() {
    arrived = [];
  },
  isClosed: () => isStateClosed() && STREAMS.length === 0,
};
