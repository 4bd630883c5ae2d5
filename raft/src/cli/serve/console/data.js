
// The page of the data: the tables and fields at the side, the rows of one table, and the details of one row.

/**
 * How much of a value the node sends for a list. A cell shows far less, but the fields after a long one need all of it.
 * The node ends a page after about 2 MiB of rows, which bounds the reply.
 */
const LISTED_BYTES = OPENED_BYTES;
/** Values with more fields than this share one column. */
const COLUMNS_MAX = 40;

/** @param {Field} field */
const hasRows = ({ kind }) => kind !== "value";

/**
 * The table or the map in the address, which may leave out the service, or else the first one.
 * @returns {Field | undefined}
 */
function openTable() {
  const tables = knownOutline().fields.filter(hasRows);
  const name = address().get("table");
  if (name === null) return tables[0];
  const withPath = tables.filter((table) => table.name.slice(table.name.indexOf(".") + 1) === name);
  // The outline does not list every table, so the node decides whether another one exists.
  return tables.find((table) => table.name === name) ?? (withPath.length === 1 ? withPath[0] : { name, kind: "table" });
}

/** The same for the parts of the page that are shown only with a table. */
const shownTable = () => /** @type {Field} */ (openTable());

/** @typedef {{table: string, from?: string, prefix?: string, reverse: boolean}} RowRange */

/** @returns {RowRange} The rows that the address names, apart from its filter and its page. */
function selection() {
  const { from, prefix, reverse } = Object.fromEntries(address());
  return { table: shownTable().name, from, prefix, reverse: reverse !== undefined };
}

/** @param {Changes} changes Shows other rows of the open table, from their first page. */
const select = (changes) => go(linkTo({ page: null, table: shownTable().name, cursor: null, ...changes }));

function showFields() {
  const outline = knownOutline();
  /**
   * @param {string} href
   * @param {string} name
   * @param {string} fact
   * @param {boolean} isOpen
   */
  const item = (href, name, fact, isOpen) => {
    const link = element(
      "a",
      { href, title: name, ariaCurrent: isOpen ? "true" : null },
      element("span", { textContent: oneLine(name) }),
      element("span", { className: "aside", textContent: oneLine(fact) }),
    );
    return element("li", {}, link);
  };
  /**
   * @param {string} title
   * @param {Element[]} items
   */
  const group = (title, items) =>
    items.length === 0 ? [] : [element("h2", { textContent: title }), element("ul", {}, ...items)];
  const openName = isFindingKey() ? undefined : openTable()?.name;
  /** @param {Field} field */
  const tableItem = ({ name, rows }) =>
    item(newLink({ table: name }), name, rows?.toLocaleString("en") ?? "", name === openName);
  /** @param {Field} field */
  const valueItem = ({ name, preview = "" }) => item(linkTo({ field: name }), name, preview, false);
  const keys = item(
    newLink({ idempotency: "" }),
    "Idempotency keys",
    outline.idempotency_keys.toLocaleString("en"),
    isFindingKey(),
  );
  update($("#fields"), [
    ...group("Tables", outline.fields.filter(hasRows).map(tableItem)),
    ...group("Values", outline.fields.filter((field) => !hasRows(field)).map(valueItem)),
    ...group("Calls", [keys]),
  ]);
  $("#revision").textContent =
    `Revision ${brief(outline.revision)}.${outline.more ? " The state has more fields than these." : ""}`;
}

/** @param {Row} row */
const isWhole = (row) => row.cut === undefined && row.error === undefined;

/**
 * The fields of these rows, if each can have a column. Otherwise `null`.
 * @param {Row[]} rows
 */
function columnsOf(rows) {
  const values = rows.filter(isWhole).map(({ value }) => value);
  // The rows of a set have no value.
  if (rows.length === values.length && values.every((value) => value === null)) return [];
  if (values.length === 0 || !values.every((value) => kindOf(value) === "record")) return null;
  const names = [...new Set(values.flatMap(Object.keys))];
  return names.length <= COLUMNS_MAX && names.length > 0 ? names : null;
}

/**
 * Where the last field begins in the JSON of a record that is cut: after the last comma that is not within a value.
 * @param {string} json
 */
function lastFieldStart(json) {
  let start = 1;
  let depth = 0;
  let isInText = false;
  for (let place = 1; place < json.length; place++) {
    const character = json[place];
    // A backslash escapes the next character, which may be a quote.
    if (character === "\\") place++;
    else if (character === '"') isInText = !isInText;
    else if (isInText) continue;
    else if (character === "{" || character === "[") depth++;
    else if (character === "}" || character === "]") depth--;
    else if (character === "," && depth === 0) start = place + 1;
  }
  return start;
}

/**
 * @typedef {object} CutRecord What the beginning of a record's JSON tells of its fields.
 * @property {Record<string, unknown>} fields The field in which it ends is `null` here.
 * @property {string} [lastName] That field, unless the JSON ends within its name.
 * @property {string} lastJson The beginning of its value.
 */

/**
 * @param {Row} row
 * @returns {CutRecord | null} `null` unless the row is a record that is cut.
 */
function cutRecordOf({ cut }) {
  if (!cut?.startsWith("{")) return null;
  const start = lastFieldStart(cut);
  const fields = parseExactly(`{${cut.slice(1, start - 1)}}`);
  const last = cut.slice(start).match(/^("(?:[^"\\]|\\.)*"):/);
  if (last === null) return { fields, lastJson: "" };
  const lastName = JSON.parse(last[1]);
  return { fields: { ...fields, [lastName]: null }, lastName, lastJson: cut.slice(start + last[0].length) };
}

/** @param {string} json The beginning of a value. */
const cutElement = (json) => element("span", {}, mark("cut"), " ", oneLine(json));

/**
 * @param {CutRecord} record
 * @param {string} column
 */
function cutRecordCell({ fields, lastName, lastJson }, column) {
  if (column === lastName) return cutElement(lastJson);
  if (Object.hasOwn(fields, column)) return briefElement(fields[column]);
  // An empty cell would say that the row has no such field.
  return element("span", { className: "aside", title: "The row is cut before this field.", textContent: "…" });
}

/**
 * @param {Row} row
 * @param {CutRecord | null} cutRecord
 * @param {string[] | null} columns
 */
function valueCells({ value, cut, error }, cutRecord, columns) {
  if (error !== undefined) return [element("span", { className: "bad", textContent: oneLine(error) })];
  if (cutRecord !== null && columns !== null) return columns.map((name) => cutRecordCell(cutRecord, name));
  if (cut !== undefined) return [cutElement(cut)];
  if (columns === null) return [briefElement(value)];
  return columns.map((name) => (Object.hasOwn(value, name) ? briefElement(value[name]) : ""));
}

/** @param {string} link The address of a row or a field. Closing its dialog then goes back in the history. */
const openOverList = (link) => go(link, { ...history.state, isOverList: true });

/** @param {Row[]} rows */
function showRows(rows) {
  const cutRecords = rows.map(cutRecordOf);
  // The fields of a cut row count too, since a page may have no other rows.
  /**
   * @param {Row} row
   * @param {number} place
   */
  const withFields = (row, place) => (cutRecords[place] ? { key: row.key, value: cutRecords[place].fields } : row);
  const columns = columnsOf(rows.map(withFields));
  /**
   * @param {Row} row
   * @param {number} place
   */
  const line = (row, place) => {
    const cells = [brief(row.key), ...valueCells(row, cutRecords[place], columns)];
    if (row.key === null && row.error !== undefined) return { cells };
    const href = linkTo({ page: null, table: shownTable().name, row: JSON.stringify(row.key) });
    return { cells, href, open: () => openOverList(href) };
  };
  showGrid($("#rows"), ["Key", ...(columns ?? ["Value"])], rows.map(line));
}

const rowPager = new Pager("rows");
/** The selection that the form shows. It is written only when this changes, so that what is being typed stays. */
let selectionInForm = "";

/** @param {Field} table */
function showTableHead({ name, kind, rows, bytes }) {
  $("#rows-title").textContent = oneLine(name);
  $("#rows-facts").textContent =
    (rows === undefined ? "" : counted(rows, "row")) + (bytes === undefined ? "" : `, ${size(bytes)}`);
  $("#reverse").hidden = kind === "map";
  if (selectionInForm === JSON.stringify(selection())) return;
  selectionInForm = JSON.stringify(selection());
  const { from, prefix, reverse } = selection();
  $("#jump-mode").value = prefix === undefined ? "from" : "prefix";
  $("#jump-key").value = prefix ?? from ?? "";
  $("#reverse input").checked = reverse;
}

async function showTable() {
  const table = openTable();
  $("#table-view").classList.toggle("bare", table === undefined);
  if (table === undefined) {
    showGrid($("#rows"), [], []);
    return explainEmpty(
      "rows",
      undefined,
      knownOutline().fields.length === 0 ? "The state has no fields that serde saves." : "The state has no tables.",
    );
  }
  showTableHead(table);
  showConditions();
  if (conditions().length > 0) return showFiltered();
  const page = await readAddressed("rows", {
    ...selection(),
    cursor: address().get("cursor"),
    limit: PAGE_ITEMS,
    value_bytes: LISTED_BYTES,
  });
  if (page === null) return;
  const { rows = [], next = null, mistake } = page;
  showRows(rows);
  suggestFields(table.name, rows);
  rowPager.show(next);
  explainEmpty("rows", mistake, next === null ? "No rows." : "No rows so far. The next page may have some.");
}

/** Whether the dialog shows what the address names, so that closing it changes the address. */
let isRowOpen = false;

function closeRow() {
  isRowOpen = false;
  closeDetails();
}

/** Shows the row or the field that the address names, with the timers that have the same key as the row. */
async function showOpenedRow() {
  const { row: key, field } = Object.fromEntries(address());
  if (key === undefined && field === undefined) return;
  const wanted = field === undefined ? { table: openTable()?.name ?? "", key } : { table: field };
  const wasOpen = isRowOpen;
  const reply = await readAddressed("get", { ...wanted, value_bytes: OPENED_BYTES });
  if (reply === null) return;
  const { row = null } = reply;
  // A timer's key is a text, so that of a row loses its quotes.
  const timerKey = typeof row?.key === "string" ? row.key : key;
  const found = key === undefined ? {} : await readAddressed("timers", { key: timerKey });
  // An answer that was on its way must not open the dialog again.
  if (found === null || (wasOpen && !$("#row-dialog").open)) return;
  /** @param {Timer} timer */
  const timerFact = (timer) =>
    element(
      "p",
      { className: "quiet" },
      "A timer with this key calls ",
      element("code", { textContent: `${oneLine(timer.method)} ${brief(timer.arguments)}` }),
      ": ",
      dueDate(timer),
      " ",
      dueState(timer, found.now),
    );
  const mistake = reply.mistake ?? (row === null ? "There is no such row." : row.error && escapeHidden(row.error));
  isRowOpen = true;
  showDetails({
    title: [wanted.table, wanted.key].join(" ").trim(),
    value: row !== null && isWhole(row) ? row.value : undefined,
    cut: row?.cut,
    mistake,
    facts: (found.timers ?? []).map(timerFact),
  });
}

function showData() {
  return showState(() => {
    showFields();
    $("#table-view").hidden = isFindingKey();
    $("#idempotency-view").hidden = !isFindingKey();
    return Promise.all([isFindingKey() ? showUses() : showTable(), showOpenedRow()]);
  });
}

function setUpData() {
  setUpGrid($("#rows"));
  setUpFilter();
  setUpSaving();
  setUpIdempotency();
  /** @param {Event} event */
  const jump = (event) => {
    event.preventDefault();
    const key = { [$("#jump-mode").value]: $("#jump-key").value || null };
    select({ from: null, prefix: null, ...key, reverse: $("#reverse input").checked ? "1" : null });
  };
  $("#jump").addEventListener("submit", jump);
  $("#reverse input").addEventListener("change", jump);
  $("#fields").addEventListener("click", (event) => {
    const link = /** @type {Element} */ (event.target).closest("a");
    const isField = link !== null && new URLSearchParams(link.hash.slice(1)).has("field");
    if (!isField || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    openOverList(link.hash);
  });
  $("#row-dialog").addEventListener("close", () => {
    if (!isRowOpen || $("#row-dialog").open) return;
    if (history.state?.isOverList) return history.back();
    isRowOpen = false;
    history.replaceState(null, "", linkTo({ page: address().has("table") ? null : "data", row: null, field: null }));
  });
}

/** @type {Page} */
const dataPage = {
  name: "data",
  title: "Data",
  claims(parameters) {
    /** @param {string[]} names */
    const has = (...names) => names.some((name) => parameters.has(name));
    // A released address may name both a table and a timer. Choosing a table has dropped the timer, so that came last.
    return has("row", "field") || (has("table", "from", "prefix", "reverse", "where", "idempotency") && !has("timer"));
  },
  setUp: setUpData,
  open() {
    if (!address().has("row") && !address().has("field")) closeRow();
    if (conditions().length === 0) scan?.stop();
    return showData();
  },
  refresh: showData,
  leave() {
    closeRow();
    scan?.stop();
  },
  onToken: dropScan,
  isClosed: isStateClosed,
};
