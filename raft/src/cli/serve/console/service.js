
// The events of the services, as they happen.

/** The longest text of an event that is shown. */
const EVENT_SHOWN = 500;

function showEvent(revision, event) {
  const text = escapeAll(event);
  const shown = text.length > EVENT_SHOWN ? `${text.slice(0, EVENT_SHOWN)}…` : text;
  $("#tail").prepend(element("li", {}, element("span", { className: "quiet", textContent: `${revision} ` }),
    element("code", { textContent: shown })));
  while ($("#tail").children.length > EVENTS_MAX) $("#tail").lastChild.remove();
}

async function followEvents(stream) {
  let after;
  for (;;) {
    try {
      await follow(stream, ({ revision, events }) => {
        after = revision;
        $("#tail-state").textContent = "New events appear here while this page is open.";
        for (const event of events) showEvent(revision, event);
      }, { after });
    } catch (error) {
      if (error.code === "out_of_range") after = undefined;
      $("#tail-state").textContent = error.message;
    }
    await pause(RETRY_MS);
  }
}

TILES.splice(4, 0, ["Pending timers", (now) => sum(now, "traitwire_server_timers_pending"), number]);
start();
for (const stream of document.body.dataset.streams.split(" ").filter((name) => name !== "")) followEvents(stream);
