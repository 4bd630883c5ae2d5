
// The metrics of one node.

/**
 * The samples of a text in the OpenMetrics format: name, labels, value.
 * @param {string} text
 * @returns {Sample[]}
 */
function parseMetrics(text) {
  const samples = [];
  for (const line of text.split("\n")) {
    const match = line.match(/^(\w+)(?:\{(.*)\})? (\S+)/);
    if (!match) continue;
    const labels = Object.fromEntries([...(match[2] ?? "").matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)]
      .map((it) => it.slice(1)));
    samples.push({ name: match[1], labels, value: Number(match[3]) });
  }
  return samples;
}

/**
 * The calls of clients, not those of the other nodes, nor those by which this page reads the state.
 * @param {Sample} sample
 */
const isClients = ({ labels }) => labels.service !== "Raft" && labels.service !== "StateReader";

/**
 * @param {Sample[]} samples
 * @param {string} name
 * @param {(sample: Sample) => boolean} wanted
 */
function sum(samples, name, wanted = () => true) {
  return samples.filter((it) => it.name === name && wanted(it)).reduce((total, { value }) => total + value, 0);
}

/**
 * How many observations each bucket of a histogram has, with all smaller ones.
 * @param {Sample[]} samples
 * @param {string} name
 * @param {(sample: Sample) => boolean} wanted
 * @returns {Map<number, number>}
 */
function buckets(samples, name, wanted = () => true) {
  const found = new Map();
  for (const { labels, value } of samples.filter((it) => it.name === `${name}_bucket` && wanted(it))) {
    const bound = labels.le === "+Inf" ? Infinity : Number(labels.le);
    found.set(bound, (found.get(bound) ?? 0) + value);
  }
  return found;
}

/**
 * The bound in seconds under which 99 of 100 observations between two looks are; null without observations.
 * @param {Map<number, number>} before
 * @param {Map<number, number>} now
 */
function percentile99(before, now) {
  const grown = [...now].map(([bound, count]) => [bound, count - (before.get(bound) ?? 0)]).sort(([a], [b]) => a - b);
  const total = grown.at(-1)?.[1] ?? 0;
  return total === 0 ? null : grown.find(([, count]) => count >= 0.99 * total)?.[0] ?? null;
}

/** @param {number} value */
const number = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });
/** @param {number} value */
const rate = (value) => `${number(value)}/s`;
/** @param {number | null} value */
const time = (value) => value === null ? "–" : value === Infinity ? "> 3 s" : `≤ ${number(value * 1000)} ms`;

/**
 * A number of bytes, as `status` writes it.
 * @param {number} bytes
 */
function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.max(0, units.findLastIndex((_, power) => bytes >= 1024 ** power));
  return `${(bytes / 1024 ** power).toFixed(power > 0 ? 2 : 0)} ${units[power]}`;
}

const handling = "traitwire_rpc_handling_seconds";
const syncs = "traitwire_disk_wal_fsync_duration_seconds";
/**
 * A tile: its name, its value from two looks and the seconds between them, and how it is written.
 * @template Value
 * @typedef {[string, (now: Sample[], before: Sample[], seconds: number) => Value, (value: Value) => string]} Tile
 */
/** @type {Tile<any>[]} The values are numbers. Only a percentile may be `null`, and `time` writes that. */
const TILES = [
  ["Calls", (now, before, s) => (sum(now, "traitwire_rpc_handled_total", isClients)
    - sum(before, "traitwire_rpc_handled_total", isClients)) / s, rate],
  ["Call latency (p99)", (now, before) =>
    percentile99(buckets(before, handling, isClients), buckets(now, handling, isClients)), time],
  ["Entries applied", (now, before, s) => (sum(now, "traitwire_server_proposals_applied_total")
    - sum(before, "traitwire_server_proposals_applied_total")) / s, rate],
  ["Disk sync (p99)", (now, before) => percentile99(buckets(before, syncs), buckets(now, syncs)), time],
  ["Memory", (now) => sum(now, "process_resident_memory_bytes"), (bytes) => size(bytes).replace(/(?<=\d\d)\.\d+/, "")],
  ["CPU", (now, before, s) => 100 * (sum(now, "process_cpu_seconds_total")
    - sum(before, "process_cpu_seconds_total")) / s,
    (value) => `${number(value)} %`],
  ["Connections", (now) => sum(now, "traitwire_rpc_connections"), number],
];

/** @param {(number | null)[]} points */
function curve(points) {
  const shown = points.map((value) => value === null || value === Infinity ? 0 : value);
  const top = Math.max(...shown, 1e-9);
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  const line = document.createElementNS("http://www.w3.org/2000/svg", "polyline");
  svg.setAttribute("viewBox", `0 0 ${POINTS - 1} 20`);
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  if (shown.length === 1) shown.push(shown[0]);
  const step = (POINTS - 1) / (shown.length - 1);
  line.setAttribute("points", shown.map((value, place) => `${step * place},${19 - 18 * value / top}`).join(" "));
  svg.append(line);
  return svg;
}

/** @typedef {{name: string, labels: Record<string, string>, value: number}} Sample */

/**
 * Shows the calls and the errors of each method that has ever run here.
 * @param {Sample[]} now
 * @param {Sample[]} before
 * @param {number} seconds
 */
function showMethods(now, before, seconds) {
  const calls = "traitwire_service_calls_total";
  const errors = "traitwire_service_errors_total";
  /** @param {Sample} sample */
  const row = ({ labels: { method } }) => {
    /** @param {Sample} sample */
    const isOwn = ({ labels }) => labels.method === method;
    /** @param {string} name */
    const perSecond = (name) => (sum(now, name, isOwn) - sum(before, name, isOwn)) / seconds;
    const errorRate = perSecond(errors);
    // A rate shows a single error for only two seconds, so the total stands beside it.
    const errorTotal = sum(now, errors, isOwn);
    return element(
      "tr",
      {},
      element("td", { textContent: method }),
      element("td", { textContent: rate(perSecond(calls)) }),
      element("td", { className: errorRate > 0 ? "bad" : "", textContent: rate(errorRate) }),
      element("td", { textContent: number(errorTotal) }),
    );
  };
  const used = now.filter(({ name, value }) => name === calls && value > 0);
  $("#no-methods").hidden = used.length > 0;
  $("#methods").hidden = used.length === 0;
  $("#methods tbody").replaceChildren(...used.map(row));
}

/**
 * Shows the last value and the curve of each tile. One without values takes the same room.
 * @param {(number | null)[][]} history
 */
function showTiles(history) {
  $("#tiles").replaceChildren(...TILES.map(([name, , write], place) => {
    const values = history[place];
    return element("li", {}, element("span", { className: "fact", textContent: name }),
      element("div", { className: "number", textContent: values.length > 0 ? write(values.at(-1)) : "–" }),
      curve(values));
  }));
}

/**
 * @typedef {object} Look
 * @property {Sample[]} now
 * @property {Sample[]} [before]
 * @property {number} [seconds] The time between the two.
 * @property {(number | null)[][]} history
 * @property {number} at
 * @property {Date} date
 */

/**
 * The last two looks at each node, and its curves. Counters of different nodes cannot be compared.
 * @type {Map<number, Look>}
 */
const looks = new Map();

/** @param {Sample[]} now */
function noteLook(now) {
  const id = sum(now, "traitwire_server_id");
  // A server without replication has no id.
  if (id === 0 && !isAlone) return;
  if (id > 0 && !seen.has(id)) seen.set(id, {});
  if (!looks.has(id)) $("#node").add(new Option(`Node ${id}`, String(id)),
    [...looks.keys()].filter((other) => other < id).length);
  const { now: before, at = 0, history = TILES.map(() => []) } = looks.get(id) ?? {};
  /** @type {Look} */
  const look = { now, history, at: performance.now(), date: new Date() };
  const started = "process_start_time_seconds";
  // The counters of a node that has started again begin with 0.
  if (before && sum(before, started) === sum(now, started)) {
    const seconds = (look.at - at) / 1000;
    Object.assign(look, { before, seconds });
    TILES.forEach(([, read], place) => {
      history[place] = [...history[place], read(now, before, seconds)].slice(-POINTS);
    });
  }
  looks.set(id, look);
}

const chosenId = () => Number($("#node").value);

/**
 * Whether the last look at a node no longer says how it is. Behind a balancer, the looks at one node are rare.
 * @param {number} id
 * @param {Look} look
 */
function isOld(id, look) {
  const isKnownDown = !answers || cluster?.members.some((member) => member.id === id && isDown(member));
  return Boolean(isKnownDown) || performance.now() - look.at > SILENT_MS * looks.size;
}

/** Shows the figures of the chosen node, and returns whether it has current ones. Old ones are marked. */
function showNode() {
  const look = looks.get(chosenId());
  const hasFigures = look?.before !== undefined;
  const hasOldFigures = hasFigures && isOld(chosenId(), look);
  $("#node").hidden = !isBalanced();
  $("#node-title").textContent = isBalanced() ? "Behind this URL" : "This node";
  $(".figures").classList.toggle("old", hasOldFigures);
  $("#figures-age").hidden = !hasOldFigures;
  if (hasOldFigures)
    announce($("#figures-age"), "quiet bad", `These figures are old: the node last answered at ${inUtc(look.date)}.`);
  showTiles(hasFigures ? look.history : TILES.map(() => []));
  const isCurrent = hasFigures && !hasOldFigures;
  showMethods(isCurrent ? look.now : [], look?.before ?? [], look?.seconds ?? 0);
  return isCurrent;
}

/** Shows the release of the chosen node, and how much room it has. */
async function showSpace() {
  const id = chosenId();
  if (cluster === null || id === 0) return;
  const { space, versions, backups, message = "" } = await call("rsm.overview", { id }).catch((error) => error);
  if (id !== chosenId()) return;
  showBackups(backups);
  const { state_bytes: state, quota_bytes: quota, disk_free_bytes: free, tables } = space ?? {};
  $("#space").textContent = !space || !versions ? message : `Release ${versions.release}.`
    + (typeof free === "number" ? ` The disk has ${size(free)} free.` : "")
    + (tables ? ` Tables have ${counted(tables.rows, "row")} with ${size(tables.row_bytes)}.` : "")
    + ` The state has ${size(state)}${quota ? `, and a quota of ${size(quota)}` : ""}.`;
  $("#quota").hidden = !quota;
  $("#quota meter").value = quota ? state / quota : 0;
  $("#quota span").textContent = `${number(100 * state / quota)} % of the quota`;
}

async function followMetrics() {
  $("#node").addEventListener("change", () => { showNode(); showSpace(); });
  showNode();
  for (;;) {
    try {
      const response = await fetchPage("metrics", SILENT_MS);
      if (response.ok) noteLook(parseMetrics(await response.text()));
    } catch { /* The state of the connection is shown at the top. */ }
    const isCurrent = showNode();
    await showSpace();
    await pauseAbout(Math.max(FIRST_LOOK_MS,
      isCurrent || !answers || looks.size > 1 ? LOOK_EVERY_MS / Math.max(1, looks.size) : 0));
  }
}
