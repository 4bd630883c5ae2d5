
// Reads the state of the service, and says why if that fails.

/** @typedef {{key: any, value: any, cut?: string, error?: string}} Row */
/** @typedef {{name: string, kind: string, rows?: number, bytes?: number, preview?: string}} Field */
/** @typedef {Error & {code?: string}} Failure */

/**
 * @typedef {object} Outline
 * @property {unknown} revision
 * @property {Field[]} fields
 * @property {boolean} more
 * @property {{method: string, pending: number, failed: number}[]} timers
 * @property {number} idempotency_keys
 * @property {number} idempotency_key_bytes
 */

/** @type {Outline | null} The last reply of `backup.state.tables`. */
let outline = null;
/** @type {Date | null} When it was read. */
let outlineReadAt = null;
/** @type {Failure | null} Why this caller cannot read the state. Only a new token changes that. */
let lockout = null;

/** Whether a known caller may not read the state, or the server has none. The same holds for a backup. */
const isStateClosed = () => lockout !== null && lockout.code !== "unauthenticated";

const isLeaderless = () => cluster?.leader === null;

/**
 * Calls a method of `backup.state`. Without a leader, it reads what the node has.
 * @param {string} method
 */
async function readStateText(method, body = {}) {
  /** @type {Record<string, string>} */
  const headers = isLeaderless() ? { "x-traitwire-consistency": "stale" } : {};
  return (await request(`backup.state.${method}`, body, { headers })).text();
}

/** @param {string} method */
const readState = async (method, body = {}) => parseExactly(await readStateText(method, body));

async function readOutline() {
  const sent = token;
  try {
    outline = await readState("tables");
    outlineReadAt = new Date();
  } catch (thrown) {
    const error = /** @type {Failure} */ (thrown);
    if (sent === token && (isRefusal(error) || error.code === "unimplemented")) lockout = error;
    throw error;
  } finally {
    showTabs();
  }
}

/** The outline, for what `showState` calls once it has read one. */
const knownOutline = () => /** @type {Outline} */ (outline);

function forgetState() {
  outline = null;
  lockout = null;
}

/** Finds out whether each new caller may read the state, so that the console offers nothing that would be refused. */
async function followPermission() {
  for (;;) {
    // The pages that read the state report failures.
    if (outline === null && lockout === null) await readOutline().catch(() => {});
    await pause(RETRY_MS);
  }
}

/**
 * Why the state cannot be read, as a sentence.
 * @param {Failure} error
 */
function stateFailure(error) {
  if (error.code === "unimplemented") return "This server keeps its state in memory, and so shows no data.";
  if (isRefusal(error)) return "Only admins and viewers see the data.";
  const cause = error.name === "TimeoutError" ? "The node does not answer." : error.message;
  if (outline === null || outlineReadAt === null) return cause;
  return `This is the data of ${inUtc(outlineReadAt)}, and cannot be read now: ${cause}`;
}

/**
 * Reads the outline, and then has `show` fill the open page. If either fails, what the page has turns grey.
 * @param {() => Promise<unknown>} show
 */
async function showState(show) {
  const page = /** @type {Page} */ (openPage);
  let failure = lockout;
  try {
    if (lockout === null) await readOutline();
    if (lockout === null && page === openPage) await show();
  } catch (error) {
    failure = /** @type {Failure} */ (error);
  }
  if (page !== openPage) return;
  $(`#${page.name}-page`).hidden = outline === null || lockout !== null;
  $(`#${page.name}-page`).classList.toggle("old", failure !== null);
  if (failure !== null) announce($("#state-note"), lockout === null ? "bad" : "", escapeHidden(stateFailure(failure)));
  else announce($("#state-note"), "warn", isLeaderless() ? "Without a leader, this node may be behind." : "");
}

/**
 * Reads what the address names. Returns `null` if the address or the token has changed meanwhile, and a refusal as
 * `mistake`.
 * @param {string} method
 * @param {object} body
 */
async function readAddressed(method, body) {
  const asked = location.hash;
  const reply = await readState(method, body).catch((error) => {
    // The node has not answered, so what the page shows is still the best that is known.
    if (error.code === undefined || error.code === "unavailable") throw error;
    return { mistake: escapeHidden(error.message) };
  });
  // A new token drops the outline, without which the reply cannot be shown.
  return asked === location.hash && outline !== null ? reply : null;
}
