
// The filter of a table: its conditions, the progress of its scan, and the rows that it has found.

/** How many fields are suggested, and how deep within a value they lie. */
const SUGGESTIONS_MAX = 200;
const SUGGESTION_DEPTH_MAX = 3;

/** @type {Scan | null} The last scan. It stays while other pages are open, so that coming back costs nothing. */
let scan = null;
/** @type {{table: string | null, paths: Set<string>}} The fields that some rows of a table have. */
let suggested = { table: null, paths: new Set() };

const conditions = () => address().getAll("where");

function dropScan() {
  scan?.stop();
  scan = null;
}

/**
 * The paths of the fields within a value, also of those in JSON within a text.
 * @param {unknown} value
 * @returns {string[]}
 */
function pathsIn(value, depth = 0) {
  const record = embeddedIn(value) ?? value;
  if (kindOf(record) !== "record" || depth === SUGGESTION_DEPTH_MAX) return [];
  const entries = Object.entries(/** @type {object} */ (record)).slice(0, SUGGESTIONS_MAX);
  return entries.flatMap(([name, inner]) => {
    // Without quotes, these characters would end the name, or make it a special one.
    const step = /^$|^["$]|[\s.=!<>]/.test(name) ? JSON.stringify(name) : name;
    return [step, ...pathsIn(inner, depth + 1).map((path) => `${step}.${path}`)];
  });
}

/**
 * @param {string} table
 * @param {Row[]} rows
 */
function suggestFields(table, rows) {
  const known = suggested.table === table ? suggested.paths : [];
  const paths = [...new Set([...known, ...rows.flatMap(({ value }) => pathsIn(value))])].slice(0, SUGGESTIONS_MAX);
  suggested = { table, paths: new Set(paths) };
  update(
    $("#filter-fields"),
    [...paths, "$key", "$value"].map((value) => element("option", { value })),
  );
}

/**
 * A sentence about a field that may be misspelt. Such a field matches nothing, which would look like an answer.
 * @param {Scan} scan
 */
function unknownFieldHint(scan) {
  if (suggested.table !== scan.wanted.table || suggested.paths.size === 0) return "";
  const fields = scan.wanted.where.map((condition) => condition.trim().split(/[\s=!<>]/)[0]);
  // The suggestions have neither the items of lists nor what lies deeper.
  /** @param {string} field */
  const known = (field) =>
    field
      .split(/\.\d+(?:\.|$)/)[0]
      .split(".")
      .slice(0, SUGGESTION_DEPTH_MAX)
      .join(".");
  const unknown = fields.find((field) => !/^[$\d]|"/.test(field) && !suggested.paths.has(known(field)));
  if (unknown === undefined) return "";
  return ` The first rows have no field \`${oneLine(unknown)}\`, but ${oneLine([...suggested.paths].join(", "))}.`;
}

function showConditions() {
  /**
   * @param {string} condition
   * @param {number} place
   */
  const chip = (condition, place) => {
    const href = linkTo({
      page: null,
      table: shownTable().name,
      where: conditions().toSpliced(place, 1),
      cursor: null,
      row: null,
      field: null,
    });
    const remove = element("a", { href, textContent: "×", ariaLabel: `Remove the condition ${oneLine(condition)}` });
    return element("li", {}, element("code", { textContent: oneLine(condition) }), remove);
  };
  update($("#conditions"), conditions().map(chip));
  $("#scan").hidden = conditions().length === 0;
}

/**
 * @param {Scan} scan
 * @param {number | undefined} total How many rows the scan examines in all, if that is known.
 */
function scanSentence(scan, total) {
  const { state, found, dropped, examined, failure } = scan;
  const unreadable = found.filter(({ error }) => error !== undefined).length;
  const matches = `${(found.length - unreadable).toLocaleString("en")} ${dropped > 0 ? "more " : ""}found`;
  const others = unreadable > 0 ? ` ${counted(unreadable, "row")} cannot be read, and may match too.` : "";
  if (state === "done") return `${matches} in ${counted(examined, "row")}.${others}`;
  const rows =
    total === undefined || total < examined
      ? counted(examined, "row")
      : `${examined.toLocaleString("en")} of ${counted(total, "row")}`;
  const progress = `${matches} in ${rows}`;
  if (state === "running") return `${progress}…`;
  if (state === "full") return `${progress}. The page keeps no more: save these, or add a condition.${others}`;
  if (state === "stopped") return `Stopped: ${progress}.${others}`;
  return `${examined > 0 ? `Interrupted: ${progress}. ` : ""}${escapeHidden(failure?.message ?? "")}`;
}

const SCAN_ACTIONS = {
  running: "Stop",
  stopped: "Continue",
  full: "Drop these and continue",
  failed: "Try again",
  done: "Search again",
};

/** What the list was last written for. A scan takes hundreds of steps a second, and most do not change it. */
let shownFound = "";

function showScan() {
  if (scan === null || outline === null || openPage !== dataPage || conditions().length === 0) return;
  const { state, found, wanted } = scan;
  const total = wanted.from === undefined && wanted.prefix === undefined ? shownTable().rows : undefined;
  const progress = $("#scan-progress");
  if (state === "done") progress.value = 1;
  else if (total !== undefined) progress.value = scan.examined / Math.max(1, total);
  else if (state === "running") progress.removeAttribute("value");
  else progress.value = 0;
  // A screen reader says the result, not each step.
  $("#scan-state").ariaBusy = String(state === "running");
  announce($("#scan-state"), state === "failed" ? "bad" : "", scanSentence(scan, total));
  announce($("#scan-action"), "", SCAN_ACTIONS[state]);
  $("#save-found").hidden = state === "running" || found.length === 0;

  // Here a cursor is the number of rows on the earlier pages.
  const skipped = Math.max(0, Number(address().get("cursor")) || 0);
  const rows = found.slice(skipped, skipped + PAGE_ITEMS);
  const shown = `${location.hash} ${scan.dropped} ${rows.length}`;
  if (shown !== shownFound) showRows(rows);
  shownFound = shown;
  rowPager.show(found.length > skipped + PAGE_ITEMS ? String(skipped + PAGE_ITEMS) : null);
  explainEmpty(
    "rows",
    undefined,
    state === "done" && found.length + scan.dropped === 0 ? `No row matches.${unknownFieldHint(scan)}` : "",
  );
}

/** Shows the scan that the address names, and begins it unless it is the last one. */
async function showFiltered() {
  const wanted = { ...selection(), where: conditions() };
  shownFound = "";
  if (JSON.stringify(wanted) !== JSON.stringify(scan?.wanted)) {
    dropScan();
    scan = new Scan(wanted, showScan);
    scan.run();
  }
  showScan();
  if (suggested.table === wanted.table) return;
  const first = await readAddressed("rows", { table: wanted.table, limit: PAGE_ITEMS, value_bytes: LISTED_BYTES });
  if (first === null) return;
  suggestFields(wanted.table, first.rows ?? []);
  showScan();
}

/**
 * A value of the form as it stands in a condition. A text needs quotes there if it is empty, or has an operator.
 * @param {string} typed
 */
function operandOf(typed) {
  try {
    JSON.parse(typed);
    return typed;
  } catch {
    return /^$|[=<>]/.test(typed) ? JSON.stringify(typed) : typed;
  }
}

function setUpFilter() {
  $("#filter").addEventListener("submit", (event) => {
    event.preventDefault();
    const value = operandOf($("#filter-value").value.trim());
    const condition = `${$("#filter-field").value.trim()} ${$("#filter-operator").value} ${value}`;
    $("#filter").reset();
    select({ where: [...new Set([...conditions(), condition])] });
  });
  $("#scan-action").addEventListener("click", () => {
    if (scan === null) return;
    if (scan.state === "running") return scan.stop();
    if (scan.state === "done") scan = new Scan(scan.wanted, showScan);
    scan.run();
    // The page that was open is gone with the rows.
    if (scan.found.length === 0) select({});
  });
}
