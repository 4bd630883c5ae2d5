
// Searches a table for the rows that meet some conditions, one bounded step after another.

/** How many rows the node examines in one step. Commands run between the steps. */
const STEP_ROWS = 1000;
/** A scan pauses once it keeps this many rows, or this much JSON. Its last step may add to that. */
const FOUND_ROWS_MAX = 10000;
const FOUND_CHARACTERS_MAX = 32 * 2 ** 20;

class Scan {
  /** @type {"running" | "stopped" | "full" | "failed" | "done"} */
  state = "stopped";
  /** @type {Row[]} They have their whole values, so that a saved file has exactly what has met the conditions. */
  found = [];
  /** How many rows were found before those, and dropped to make room. */
  dropped = 0;
  examined = 0;
  /** @type {Failure | null} */
  failure = null;

  #characters = 0;
  /** @type {string | null} */
  #cursor = null;
  /** Counts the runs. One that was stopped discards the reply that it was waiting for. */
  #runs = 0;

  /**
   * @param {RowRange & {where: string[]}} wanted
   * @param {() => void} onChange
   */
  constructor(wanted, onChange) {
    this.wanted = wanted;
    this.onChange = onChange;
  }

  /** Begins, or continues after the last row that was examined. A full scan first drops what it has found. */
  async run() {
    if (this.state === "full") {
      this.dropped += this.found.length;
      this.found = [];
      this.#characters = 0;
    }
    const run = ++this.#runs;
    this.failure = null;
    this.#become("running");
    while (run === this.#runs && this.state === "running") {
      try {
        const json = await readStateText("rows", { ...this.wanted, cursor: this.#cursor, limit: STEP_ROWS });
        if (run === this.#runs) this.#take(json);
      } catch (error) {
        if (run !== this.#runs) return;
        this.failure = /** @type {Failure} */ (error);
        this.#become("failed");
      }
    }
  }

  stop() {
    if (this.state !== "running") return;
    this.#runs++;
    this.#become("stopped");
  }

  /** @param {string} json The reply to one step. */
  #take(json) {
    const { rows, scanned, next } = parseExactly(json);
    this.found.push(...rows);
    this.examined += scanned;
    this.#cursor = next;
    if (rows.length > 0) this.#characters += json.length;
    const isFull = this.found.length >= FOUND_ROWS_MAX || this.#characters >= FOUND_CHARACTERS_MAX;
    if (next === null) this.#become("done");
    else this.#become(isFull ? "full" : "running");
  }

  /** @param {Scan["state"]} state */
  #become(state) {
    this.state = state;
    this.onChange();
  }
}
