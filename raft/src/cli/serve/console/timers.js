
// The page of the timers: `#page=timers`, or `#timer=KEY`.

const timerPager = new Pager("timers");

/**
 * @param {Timer} timer
 * @param {string} now
 * @returns {Line}
 */
function timerLine(timer, now) {
  const facts = () => [
    element(
      "p",
      { className: "quiet" },
      "The timer ",
      element("code", { textContent: oneLine(timer.key) }),
      " calls it with these arguments: ",
      dueDate(timer),
      " ",
      dueState(timer, now),
    ),
  ];
  return {
    cells: [
      oneLine(timer.key),
      dueDate(timer),
      dueState(timer, now),
      oneLine(timer.method),
      briefElement(timer.arguments),
    ],
    href: newLink({ timer: timer.key }),
    open: () => showDetails({ title: timer.method, value: timer.arguments, facts: facts() }),
  };
}

async function showTimers() {
  /** @param {Outline["timers"][number]} counts */
  const count = ({ method, pending, failed }) =>
    `${method}: ${number(pending)} pending${failed > 0 ? `, ${number(failed)} failed` : ""}`;
  $("#timers-facts").textContent = oneLine(knownOutline().timers.map(count).join(" · "));
  const wanted = { key: address().get("timer"), failed: address().has("failed"), cursor: address().get("cursor") };
  const page = await readAddressed("timers", { ...wanted, limit: PAGE_ITEMS });
  if (page === null) return;
  const { timers = [], next = null, now, mistake } = page;
  showGrid(
    $("#timers"),
    ["Key", "Due", "State", "Method", "Arguments"],
    timers.map((/** @type {Timer} */ timer) => timerLine(timer, now)),
  );
  timerPager.show(next);
  const kind = wanted.failed ? "failed timer" : "timer";
  explainEmpty("timers", mistake, wanted.key === null ? `No ${kind}s.` : `No ${kind} has this key.`);
}

/** @type {Page} */
const timersPage = {
  name: "timers",
  title: "Timers",
  claims: (parameters) => parameters.has("timer"),
  setUp() {
    setUpGrid($("#timers"));
    /** @param {Event} event */
    const find = (event) => {
      event.preventDefault();
      go(
        newLink({
          page: "timers",
          timer: $("#timer-key").value || null,
          failed: $("#only-failed").checked ? "1" : null,
        }),
      );
    };
    $("#find-timer").addEventListener("submit", find);
    $("#only-failed").addEventListener("change", find);
  },
  open() {
    closeDetails();
    $("#timer-key").value = address().get("timer") ?? "";
    $("#only-failed").checked = address().has("failed");
    return showState(showTimers);
  },
  refresh: () => showState(showTimers),
  leave: closeDetails,
  isClosed: isStateClosed,
};
