
// A list with one line for each item, and the buttons that turn its pages.

/** How many items a page of a list has. */
const PAGE_ITEMS = 50;
/** Columns with a longer text share the width that the others leave, and end with an ellipsis. */
const NARROW_CHARACTERS_MAX = 32;
/** How many pages "Previous" leads back. */
const EARLIER_PAGES_MAX = 200;

/**
 * @typedef {object} Line
 * @property {(Node | string)[]} cells If there are fewer than columns, the last one takes the rest.
 * @property {string} [href] The address of its details.
 * @property {() => void} [open] Shows its details.
 */

/** @type {WeakMap<Element, Line[]>} What each table shows. */
const shownLines = new WeakMap();

/**
 * @param {HTMLTableElement} table
 * @param {string[]} names
 * @param {Line[]} lines
 */
function showGrid(table, names, lines) {
  /** @param {Node | string} content */
  const lengthOf = (content) => (typeof content === "string" ? content : (content.textContent ?? "")).length;
  const fullLines = lines.filter(({ cells }) => cells.length === names.length);
  const isLong = names.map((_, place) => fullLines.some(({ cells }) => lengthOf(cells[place]) > NARROW_CHARACTERS_MAX));
  // Some column must take the rest of the width.
  if (!isLong.includes(true)) isLong[names.length - 1] = true;
  table.style.setProperty("--long-columns", String(isLong.filter(Boolean).length));

  /**
   * @param {Line} line
   * @param {number} place
   */
  const cellOf = (line, place) => {
    const { cells, href } = line;
    const cell = element("td", {}, place === 0 && href ? element("a", { href }, cells[0]) : cells[place]);
    if (place === cells.length - 1) cell.colSpan = names.length - place;
    if (isLong[place] || cell.colSpan > 1) cell.className = "long";
    return cell;
  };
  /**
   * @param {string} name
   * @param {number} place
   */
  const heading = (name, place) =>
    element("th", { scope: "col", className: isLong[place] ? "long" : "", textContent: oneLine(name) });
  update(/** @type {HTMLTableSectionElement} */ (table.tHead).rows[0], names.map(heading));
  update(
    table.tBodies[0],
    lines.map((line) => element("tr", {}, ...line.cells.map((_, place) => cellOf(line, place)))),
  );
  table.hidden = lines.length === 0;
  shownLines.set(table, lines);
}

/**
 * A click anywhere on a line opens it, and the arrow keys move between lines.
 * @param {HTMLTableElement} table
 */
function setUpGrid(table) {
  table.createTHead().insertRow();
  const body = table.createTBody();
  /** @param {Event} event */
  const lineAt = (event) => /** @type {HTMLTableRowElement} */ (/** @type {Element} */ (event.target).closest("tr"));
  body.addEventListener("click", (event) => {
    const wantsNewTab = event.ctrlKey || event.metaKey || event.shiftKey;
    const selected = /** @type {Selection} */ (getSelection());
    const isSelecting = event.detail > 0 && !selected.isCollapsed && body.contains(selected.anchorNode);
    if (wantsNewTab || isSelecting) return;
    event.preventDefault();
    // The dialog gives the focus back to this link.
    lineAt(event).querySelector("a")?.focus({ preventScroll: true });
    shownLines.get(table)?.[lineAt(event).sectionRowIndex].open?.();
  });
  body.addEventListener("keydown", (event) => {
    /** @type {Record<string, Element | null>} */
    const neighbours = { ArrowDown: lineAt(event).nextElementSibling, ArrowUp: lineAt(event).previousElementSibling };
    if (!neighbours[event.key]) return;
    event.preventDefault();
    neighbours[event.key]?.querySelector("a")?.focus();
  });
}

/** Turns the pages of a list. The address has the page's `cursor`, and its entry in the history the earlier ones. */
class Pager {
  /** @type {string | null} */
  #next = null;

  /** @param {string} list The id of the table. The buttons go into `#LIST-pager`. */
  constructor(list) {
    /**
     * @param {string} textContent
     * @param {() => void} onClick
     */
    const button = (textContent, onClick) => {
      const made = element("button", { type: "button", id: `${list}-${textContent.toLowerCase()}`, textContent });
      made.addEventListener("click", onClick);
      return made;
    };
    this.table = $(`#${list}`);
    this.buttons = $(`#${list}-pager`);
    this.firstButton = button("First", () => this.#turn([null]));
    this.previousButton = button("Previous", () => this.#turn(this.#earlier));
    this.nextButton = button("Next", () => {
      if (this.#next !== null) this.#turn([...this.#earlier, address().get("cursor"), this.#next]);
    });
    this.buttons.append(this.firstButton, this.previousButton, this.nextButton);
    this.show(null);
  }

  /** @returns {(string | null)[]} */
  get #earlier() {
    return history.state?.earlier ?? [];
  }

  /** @param {(string | null)[]} cursors Those of the pages up to the wanted one. */
  async #turn(cursors) {
    // Until the page has arrived, another click would repeat this one.
    this.#next = null;
    await go(linkTo({ cursor: cursors.at(-1) ?? null }), { earlier: cursors.slice(0, -1).slice(-EARLIER_PAGES_MAX) });
    /** @type {HTMLElement} */ (this.table.parentElement).scrollTop = 0;
  }

  /** @param {string | null} next The cursor of the page after the one that is shown. */
  show(next) {
    this.#next = next;
    this.firstButton.disabled = !address().has("cursor");
    this.previousButton.disabled = this.#earlier.length === 0;
    this.nextButton.disabled = next === null;
    this.buttons.hidden = this.firstButton.disabled && this.nextButton.disabled;
  }
}

/**
 * Says why a list is empty, in its place.
 * @param {string} list The id of the table.
 * @param {string | undefined} mistake Why the node has refused to read it.
 * @param {string} otherwise
 */
function explainEmpty(list, mistake, otherwise) {
  if (mistake !== undefined) announce($(`#${list}-state`), "empty bad", mistake);
  else announce($(`#${list}-state`), "empty", $(`#${list}`).hidden ? otherwise : "");
}
