
// The page of the keys: their folders, their editor, and the leases and locks.

/** How many more rows "More" shows, and how many keys one call reads for them. */
const ROWS_PER_PAGE = 50;
/** How many pages of 1,000 keys are searched for locks, and how many locks and leases are shown. */
const LOCK_PAGES_MAX = 10;
const HELD_SHOWN = 50;
/** JSON is formatted up to this length, and indented up to this depth. */
const FORMATTED_MAX = 2 ** 18;
const INDENTS_MAX = 20;
const LOCK_MARK = "traitwire-lock:";

/** @typedef {{key: string, value: string, version: number, revision: number, lease?: number}} Entry */
/** @typedef {{entries: Entry[], more: boolean}} EntryPage */
/** @typedef {{entry: Entry, folder?: undefined} | {entry?: undefined, folder: string}} KeyRow */
/** @typedef {{lease: number, ttl_ms: number, keys: number, owner?: string | null}} Lease */
/** @typedef {{text: string, read: (text: string) => string, remark: string}} Form A value as the editor shows it. */

/**
 * A text as it is, or as JSON if not all of it could be seen.
 * @param {string} text
 */
const visible = (text) => text.search(HIDDEN) >= 0 || text !== text.trim() || text === "" ? escapeAll(text) : text;

/**
 * The link to a `key` or a `prefix`. It is a fragment, which no server or proxy logs.
 * @param {"key" | "prefix"} kind
 * @param {string} name
 */
const keysLink = (kind, name) => `#${kind}=${encodeURIComponent(name.toWellFormed())}`.replaceAll("%2F", "/");
/**
 * @param {string} text
 * @param {string} prefix
 */
const folderLink = (text, prefix) =>
  element("a", { href: keysLink("prefix", prefix), textContent: text, className: "folder" });

/**
 * @param {string} text
 * @param {Entry} entry
 */
function keyLink(text, entry) {
  const link = element("a", { href: keysLink("key", entry.key), textContent: text });
  link.addEventListener("click", (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    // The list behind the editor stays as it is.
    event.preventDefault();
    edit(entry);
  });
  return link;
}

/**
 * What the table is to show, and what it shows as JSON.
 * @type {{prefix: string, rows: number, shown: string | null, turn?: object}}
 */
let view = { prefix: "", rows: ROWS_PER_PAGE, shown: null };

/** @param {string} prefix */
const folderOf = (prefix) => prefix.slice(0, prefix.lastIndexOf("/") + 1);

/**
 * The first keys and folders with a prefix. One more than `count` says that there are others.
 * @param {string} prefix
 * @param {number} count
 */
async function readRows(prefix, count) {
  /** @type {KeyRow[]} */
  const rows = [];
  for (let after, more = true; more && rows.length <= count;) {
    /** @type {EntryPage} */
    const page = await call("range", { prefix, after, limit: ROWS_PER_PAGE + 1 });
    for (const entry of page.entries) {
      const end = entry.key.indexOf("/", prefix.length) + 1;
      const folder = end > 0 ? entry.key.slice(0, end) : undefined;
      if (folder === undefined) rows.push({ entry });
      else if (rows.at(-1)?.folder !== folder) rows.push({ folder });
      // The next call skips the rest of a folder.
      after = folder === undefined || entry.key.startsWith(`${folder}\u{10ffff}`) ? entry.key : `${folder}\u{10ffff}`;
    }
    more = page.more;
  }
  return rows.slice(0, count + 1);
}

/**
 * @param {KeyRow} row
 * @param {number} from
 */
function row({ entry, folder }, from) {
  /** @param {(Node | string)[]} children */
  const cell = (...children) => element("td", { className: "long" }, ...children);
  if (folder !== undefined) {
    return element("tr", {}, cell(folderLink(visible(folder.slice(from)), folder)), cell(), cell());
  }
  const name = cell(keyLink(visible(entry.key.slice(from) || entry.key), entry));
  if (entry.lease) name.append(mark(isLock(entry) ? "lock" : "lease"));
  return element("tr", {}, name, cell(visible(shortened(entry.value))), cell(String(entry.version)));
}

/** @param {Entry} entry */
const isLock = (entry) => entry.value.startsWith(LOCK_MARK);

async function list() {
  const own = view;
  const turn = own.turn = {};
  const isCurrent = () => own === view && own.turn === turn;
  try {
    const rows = await readRows(own.prefix, own.rows);
    if (!isCurrent()) return;
    $("#keys-state").textContent = rows.length === 0 ? "No keys" : "";
    // Rows that stay the same keep the focus.
    const shown = JSON.stringify(rows.map(({ entry, folder }) => folder ?? [entry.key, entry.revision]));
    if (shown === own.shown) return;
    own.shown = shown;
    $("#keys tbody").replaceChildren(...rows.slice(0, own.rows).map((it) => row(it, folderOf(own.prefix).length)));
    $("#keys").hidden = rows.length === 0;
    $("#more").hidden = rows.length <= own.rows;
  } catch (thrown) {
    const error = /** @type {Failure} */ (thrown);
    if (!isCurrent()) return;
    own.shown = null;
    $("#keys").hidden = $("#more").hidden = true;
    $("#keys-state").textContent = error.code ? error.message : "The keys are unknown: this node does not answer.";
  }
}

/**
 * Shows the keys with a prefix.
 * @param {string} prefix
 */
function openPrefix(prefix) {
  view = { prefix, rows: ROWS_PER_PAGE, shown: null };
  $("#prefix").value = prefix;
  const names = folderOf(prefix).split("/").slice(0, -1);
  const inner = names.map((name, place) =>
    folderLink(`${name && visible(name)}/`, `${names.slice(0, place + 1).join("/")}/`));
  $("#path").replaceChildren(folderLink("All keys", ""), ...inner);
  return list();
}

/** Shows the prefix or the key that the URL names. */
async function openLink() {
  const { hash } = location;
  // Unlike in a query, a plus does not stand for a space.
  const { key, prefix = folderOf(key ?? "") } =
    Object.fromEntries(new URLSearchParams(hash.slice(1).replaceAll("+", "%2B")));
  closeEditor();
  $("#link-state").textContent = "";
  openPrefix(prefix);
  if (!key) return;
  const { entries, message } = await call("range", { prefix: key, limit: 1 }).catch((error) => error);
  if (hash !== location.hash) return;
  if (entries?.[0]?.key === key) edit(entries[0]);
  else $("#link-state").textContent = message ?? `The key ${visible(key)} does not exist.`;
}

// Leases and locks.

/**
 * The locks among the keys with a prefix, and whether all of these keys were read.
 * @param {string} prefix
 * @returns {Promise<{locks: {name: string, waiters: number, holder?: Entry}[], isComplete: boolean}>}
 */
async function readLocks(prefix) {
  const locks = new Map();
  /** @param {string} name */
  const lock = (name) => locks.get(name) ?? locks.set(name, { name, waiters: 0 }).get(name);
  /** @type {[string | undefined, boolean]} */
  let [after, more] = [undefined, true];
  for (let pages = 0; more && pages < LOCK_PAGES_MAX; pages++) {
    /** @type {EntryPage} */
    const page = await call("range", { prefix, after, limit: 1000 });
    for (const entry of page.entries.filter(({ lease }) => lease)) {
      const place = `/waiting/${entry.lease}`;
      if (isLock(entry)) lock(entry.key).holder = entry;
      else if (entry.value === "" && entry.key.endsWith(place)) lock(entry.key.slice(0, -place.length)).waiters += 1;
    }
    [after, more] = [page.entries.at(-1)?.key, page.more];
  }
  return { locks: [...locks.values()], isComplete: !more };
}

/**
 * @template Item
 * @param {string} name
 * @param {Item[]} items
 * @param {(item: Item) => [Node | string, string]} describe
 */
function showHeld(name, items, describe, remark = "") {
  /** @param {[Node | string, string]} description */
  const item = ([title, fact]) => element("li", {}, element("code", {}, title),
    element("span", { className: "fact", textContent: fact }));
  $(`#${name}`).replaceChildren(...items.slice(0, HELD_SHOWN).map((it) => item(describe(it))));
  const others = items.length > HELD_SHOWN ? `And ${number(items.length - HELD_SHOWN)} more.` : "";
  $(`#${name}-state`).textContent = remark || (items.length === 0 ? "None" : others);
}

/**
 * What the locks were read for. A lock changes only together with the leases.
 * @type {string | null}
 */
let locksFor = null;

async function listHeld() {
  try {
    /** @type {Lease[]} */
    const leases = await call("lease.list", {});
    showHeld("leases", leases, ({ lease, ttl_ms: ttl, keys, owner }) =>
      [`${lease}`, `${counted(keys, "key")}, lasts ${number(ttl / 1000)} s${owner ? `, of ${visible(owner)}` : ""}`]);
    const folder = folderOf(view.prefix);
    const now = JSON.stringify([folder, leases.map(({ lease, keys }) => [lease, keys])]);
    if (now === locksFor) return;
    const { locks, isComplete } = leases.length > 0 ? await readLocks(folder) : { locks: [], isComplete: true };
    // A waiter takes a free lock without a change of its lease.
    locksFor = locks.every(({ holder }) => holder) ? now : null;
    /** @param {Entry} holder */
    const held = ({ lease, revision }) => {
      const owner = leases.find((it) => it.lease === lease)?.owner;
      return `held ${owner ? `by ${visible(owner)} ` : ""}with lease ${lease}, fencing token ${revision}`;
    };
    showHeld("locks", locks, ({ name, holder, waiters }) => [holder ? keyLink(visible(name), holder) : visible(name),
      `${holder ? held(holder) : "free"}, ${counted(waiters, "waiter")}`],
    isComplete ? "" : "This directory has too many keys to search them all: open a smaller one.");
  } catch (thrown) {
    const error = /** @type {Failure} */ (thrown);
    locksFor = null;
    for (const name of ["leases", "locks"]) {
      showHeld(name, [], () => ["", ""], error.code ? error.message : "Unknown");
    }
  }
}

// The editor. It changes only what it shows.

/**
 * The entry in the editor, which is null for a new key, and how its value is shown and read again.
 * @type {{entry: Entry | null, form: Form} | null}
 */
let edited = null;

/** Whether this caller may change nothing, so that the editor only shows. */
let isViewer = false;

/** No method tells a caller its role. A node refuses a viewer's command before it finds these arguments invalid. */
async function findRole() {
  const sent = token;
  // Without a token or a certificate, a caller has no role.
  const hasRole = Boolean(token) || location.protocol === "https:";
  const refusal = hasRole ? await call("txn", { if: "nothing" }).catch((error) => error) : {};
  if (sent !== token) return;
  isViewer = refusal.code === "permission_denied";
  $("#new").hidden = isViewer;
  if ($("#editor").open) showEditorButtons();
}

function showEditorButtons() {
  if (edited === null) return;
  const { entry } = edited;
  $("#remove").hidden = entry === null || isViewer;
  $("#save").hidden = $("#value").readOnly = isViewer || (entry !== null && isLock(entry));
}

function closeEditor() {
  edited = null;
  for (const dialog of [$("#confirm"), $("#editor")]) dialog.close();
}

/**
 * A text area turns every line end into LF, and hides other control characters.
 * @param {string} value
 * @returns {Form}
 */
function formOf(value) {
  /** @param {string} text */
  const isPlain = (text) => text.replace(/[\n\t]/g, "").search(HIDDEN) < 0;
  if (isPlain(value)) return { text: value, read: (text) => text, remark: "" };
  const lines = value.replaceAll("\r\n", "\n");
  /** @param {string} text */
  const read = (text) => text.replaceAll("\n", "\r\n");
  if (isPlain(lines) && read(lines) === value) return { text: lines, read, remark: "Its lines end with CRLF." };
  /** @param {string} text */
  const parse = (text) => {
    if (!/^\s*".*"\s*$/s.test(text)) throw new Error("The value must stay a JSON string, in quotes.");
    return JSON.parse(text);
  };
  return { text: escapeAll(value), read: parse, remark: "It has control characters, and is shown as a JSON string." };
}

/**
 * The tokens of a JSON text. Parsed values would round large numbers, and reorder fields.
 * @param {string} json
 */
function tokensOf(json) {
  JSON.parse(json);
  return json.match(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g) ?? [];
}

/** @param {string} json */
function indented(json) {
  let depth = 0;
  /** @param {number} step */
  const line = (step) => `\n${"  ".repeat(Math.min(depth += step, INDENTS_MAX))}`;
  return tokensOf(json).map((token) => token === "{" || token === "[" ? token + line(1)
    : token === "}" || token === "]" ? line(-1) + token
    : token === "," ? token + line(0)
    : token === ":" ? ": " : token).join("");
}

/**
 * The formatted form of a JSON object or array on one line. Other values have none: they keep their layout.
 * @param {string} value
 * @returns {Form | null}
 */
function jsonFormOf(value) {
  const line = value.replace(/\r?\n$/, "");
  if (line.length > FORMATTED_MAX || !/^[[{]/.test(line) || line.search(HIDDEN) >= 0) return null;
  try {
    return { text: indented(line), read: (text) => tokensOf(text).join("") + value.slice(line.length), remark: "" };
  } catch {
    return null;
  }
}

/** Switches between formatted and stored text. Changes are kept, as they are if they are not JSON. */
function switchForm() {
  if (edited === null) return;
  const [{ entry, form }, text] = [edited, $("#value").value];
  const formFor = $("#format").checked ? jsonFormOf : formOf;
  // The switch is shown only for an entry that has both forms.
  edited.form = /** @type {Form} */ (formFor(/** @type {Entry} */ (entry).value));
  try {
    $("#value").value = text === form.text ? edited.form.text : formFor(form.read(text))?.text ?? text;
  } catch { /* Saving reports the mistake. */ }
}

/** @param {Entry | null} entry */
function edit(entry) {
  const json = jsonFormOf(entry?.value ?? "");
  const form = json ?? formOf(entry?.value ?? "");
  $("#format-label").hidden = json === null;
  $("#format").checked = true;
  if (entry !== null) {
    $("#link").href = keysLink("key", entry.key);
    history.replaceState(null, "", $("#link").href);
  }
  const isHeld = entry !== null && isLock(entry);
  edited = { entry, form };
  $("#editor-title").textContent = entry === null ? "New key" : visible(entry.key);
  $("#editor-facts").textContent = entry === null ? "" : [
    `Version ${entry.version}, revision ${entry.revision}.`,
    entry.lease ? `It disappears with lease ${entry.lease}.` : "",
    isHeld ? "It is a lock that somebody holds: deleting it takes the lock away." : form.remark,
  ].join(" ");
  $("#key-label").hidden = $("#key").hidden = entry !== null;
  $("#link").hidden = entry === null;
  showEditorButtons();
  $("#key").value = $("#prefix").value;
  $("#value").value = form.text;
  $("#value").setSelectionRange(0, 0);
  $("#editor-state").textContent = "";
  $("#editor").showModal();
}

/**
 * Carries out an operation, unless somebody else has changed the key since it was listed.
 * @param {(key: string) => object} operation
 */
async function change(operation) {
  if (edited === null) return;
  const { entry } = edited;
  const key = entry?.key ?? $("#key").value;
  try {
    const unchanged = { key, revision: entry?.revision ?? 0 };
    const { succeeded } = await call("txn", { if: [unchanged], then: [operation(key)] });
    if (succeeded) $("#editor").close();
    else $("#editor-state").textContent = entry === null ? "This key exists already."
      : "Somebody else has changed or deleted the key. Open it again to see that.";
    await list();
  } catch (error) {
    $("#editor-state").textContent = /** @type {Failure} */ (error).message;
  }
}

function setUpKeys() {
  $("#search").addEventListener("submit", (event) => {
    event.preventDefault();
    go(keysLink("prefix", $("#prefix").value));
  });
  findRole();
  $("#format").addEventListener("change", switchForm);
  $("#editor").addEventListener("close", () => {
    const isLinked = edited?.entry && location.href === $("#link").href;
    if (isLinked && !$("#editor").open) history.replaceState(null, "", keysLink("prefix", view.prefix));
  });
  $("#more").addEventListener("click", () => {
    view = { ...view, rows: view.rows + ROWS_PER_PAGE, shown: null };
    list();
  });
  $("#new").addEventListener("click", () => edit(null));
  $("#editor form").addEventListener("submit", (event) => {
    event.preventDefault();
    if (edited === null) return;
    const [{ entry, form }, text] = [edited, $("#value").value];
    if (entry !== null && text === form.text) $("#editor").close();
    else change((key) => ({ put: { key, value: form.read(text), lease: entry?.lease } }));
  });
  $("#close").addEventListener("click", () => $("#editor").close());
  $("#remove").addEventListener("click", () => {
    if (!edited?.entry) return;
    $("#doomed").textContent = visible(edited.entry.key);
    $("#confirm").returnValue = "";
    $("#confirm").showModal();
  });
  $("#confirm").addEventListener("close", () => {
    if ($("#confirm").returnValue === "delete") change((key) => ({ delete: { key } }));
  });
}

/** @type {Page} */
const keysPage = {
  name: "keys",
  title: "Keys",
  claims: (parameters) => (parameters.has("key") || parameters.has("prefix")) && !parameters.has("table"),
  setUp: setUpKeys,
  async open() {
    await Promise.all([openLink(), listHeld()]);
  },
  async refresh() {
    await Promise.all([list(), listHeld()]);
  },
  leave: closeEditor,
  onToken: findRole,
};

TILES.splice(4, 0, ["Keys", (now) => sum(now, "traitwire_kv_keys"), number]);
// The store has neither timers nor events of that kind.
start([clusterPage, keysPage, dataPage]);
