
// Saves the rows that a filter has found: exactly as JSON lines, or as CSV for a spreadsheet.

/** A spreadsheet rounds a number with more digits. */
const SPREADSHEET_DIGITS_MAX = 15;

/**
 * Where a spreadsheet would begin a formula. That is also after a semicolon, a tab or a line break, because one that
 * expects another separator than the comma ignores the quotes, and begins a cell there.
 */
const FORMULA = /(^|[;\t\r\n])((?:[^\S\t\r\n]|")*[=+\-@＝＋－＠])/g;

/** Digits with separators, which a spreadsheet reads as a number, a date or a time: `007` as 7, `1-2` as a day. */
const FIGURES = /^ *[.,]?\d[\d .,:/-]*(e[+-]?\d+|%)?$/i;

/**
 * A cell of a CSV file. It has an apostrophe before whatever a spreadsheet would run or change.
 * @param {unknown} value
 */
function csvCell(value) {
  if (value === undefined || value === null) return "";
  const text = typeof value === "string" ? value : JSON.stringify(value);
  if (kindOf(value) === "number") {
    const wouldBeRounded = /^-?\d+$/.test(text) && text.replace("-", "").length > SPREADSHEET_DIGITS_MAX;
    return wouldBeRounded ? `"'${text}"` : text;
  }
  const guarded = FIGURES.test(text) ? `'${text}` : text.replace(FORMULA, "$1'$2");
  return `"${guarded.replaceAll('"', '""')}"`;
}

/** @param {Row[]} rows */
function csvLines(rows) {
  const columns = columnsOf(rows);
  /** @param {Row} row */
  const problemOf = ({ cut, error }) => error ?? (cut === undefined ? undefined : "The value is too large to be read.");
  /** @param {Row} row */
  const valuesOf = (row) =>
    columns?.map((name) => (isWhole(row) && Object.hasOwn(row.value, name) ? row.value[name] : null)) ?? [row.value];
  const hasProblems = !rows.every(isWhole);
  const head = ["$key", ...(columns ?? ["$value"]), ...(hasProblems ? ["$error"] : [])];
  const body = rows.map((row) => [row.key, ...valuesOf(row), ...(hasProblems ? [problemOf(row)] : [])]);
  // Without the byte order mark, Excel does not read UTF-8.
  return ["\ufeff", ...[head, ...body].map((cells) => `${cells.map(csvCell).join(",")}\r\n`)];
}

/**
 * The lines are those of `state export`.
 * @param {Row[]} rows
 * @param {string} table
 */
function jsonLines(rows, table) {
  return rows.map((row) => `${JSON.stringify({ table, ...row, value: isWhole(row) ? row.value : undefined })}\n`);
}

function setUpSaving() {
  /**
   * @param {string} extension
   * @param {string} type
   * @param {(rows: Row[], table: string) => string[]} linesOf
   */
  const offer = (extension, type, linesOf) => {
    const button = $(`#save-${extension}`);
    button.addEventListener("click", () => {
      const {
        state,
        found,
        dropped,
        wanted: { table },
      } = /** @type {Scan} */ (scan);
      // Whoever gets the file does not see the page, so its name says that there may be more.
      const isComplete = state === "done" && dropped === 0;
      const part = isComplete ? "" : `-part-${dropped + 1}-${dropped + found.length}`;
      saveFile(`${table}${part}.${extension}`, type, linesOf(found, table));
    });
    if (!KEEPS_DIGITS) Object.assign(button, { disabled: true, title: "This browser would round large numbers." });
  };
  offer("jsonl", "application/jsonl", jsonLines);
  offer("csv", "text/csv", csvLines);
}
