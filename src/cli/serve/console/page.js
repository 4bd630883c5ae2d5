
"use strict";

// All texts become text nodes, never HTML.

const $ = (selector) => document.querySelector(selector);

/** The interval between two looks at the metrics, and how many of them the curves show. */
const LOOK_EVERY_MS = 2000;
const POINTS = 60;
/** The pause before a broken stream is opened again. */
const RETRY_MS = 1000;
/** A stream without even a sign of life for this long is broken: there is one every 5 s. */
const SILENT_MS = 15000;
const EVENTS_MAX = 100;
const KEYS_PER_PAGE = 50;
const VALUE_SHOWN = 120;

function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

// Calls.

let token = sessionStorage.getItem("token");

/** Calls a method of this node. */
async function request(method, body, accept = "application/json", signal = AbortSignal.timeout(SILENT_MS)) {
  const headers = { "Content-Type": "application/json", Accept: accept };
  if (token) headers.Authorization = `Bearer ${token}`;
  const response = await fetch(method, { method: "POST", headers, body: JSON.stringify(body), signal });
  if (response.ok) return response;
  const error = await response.json().catch(() => ({}));
  const failure = new Error(error.message ?? `${response.status} ${response.statusText}`);
  failure.code = error.code;
  throw failure;
}

const call = async (method, body) => (await request(method, body)).json();

/** Calls `take` with each item of a stream, until it ends. */
async function follow(method, take) {
  const silence = new AbortController();
  const listen = () => setTimeout(() => silence.abort(), SILENT_MS);
  let timer = listen();
  try {
    const response = await request(method, {}, "application/jsonl", silence.signal);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      clearTimeout(timer);
      timer = listen();
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        const { item, end } = JSON.parse(line);
        if (end) return;
        if (item !== undefined) take(item);
      }
    }
  } finally {
    clearTimeout(timer);
  }
}

// The cluster.

let cluster = null;
/** What limits this node, as its status says. */
let problem = null;

const isBehind = (member) => (member.behind ?? 0) > 1000;

/** What an operator should know first: a class and a sentence. */
function health({ leader, members, joint }) {
  const voters = members.filter(({ role }) => role !== "learner");
  const lost = voters.filter(({ reachable }) => reachable === false);
  if (leader === null) return ["bad", "No leader: reads and writes fail until a majority of the nodes can reach each other"];
  if (problem !== null) return ["bad", `This node has a problem: ${problem}`];
  if (lost.length > 0) {
    const ids = lost.map(({ id }) => id).join(", ");
    return ["warn", `${lost.length} of ${voters.length} nodes cannot be reached: node ${ids}`];
  }
  const behind = members.filter(isBehind);
  if (behind.length > 0) return ["warn", `Node ${behind.map(({ id }) => id).join(", ")} is catching up`];
  if (joint) return ["warn", "The members are changing"];
  return ["good", voters.length === 1 ? "The node serves" : `All ${voters.length} nodes serve, and node ${leader} leads`];
}

function memberCard(member, own) {
  const { id, url, role, behind, reachable } = member;
  const card = element("li", {}, element("div", { className: "name" },
    element("span", { textContent: id === own ? `Node ${id}, this one` : `Node ${id}` }),
    element("span", { className: `role ${role}`, textContent: role })));
  if (url) card.append(id === own ? element("span", { className: "fact", textContent: url })
    : element("a", { href: url, textContent: url }));
  const [className, fact] = reachable === false ? ["fact bad", "cannot be reached"]
    : behind === null || behind === undefined ? ["fact", "progress unknown"]
    : behind === 0 ? ["fact", "up to date"]
    : [isBehind(member) ? "fact warn" : "fact", `${behind.toLocaleString("en")} entries behind`];
  card.append(element("span", { className, textContent: fact }));
  return card;
}

/** Reports what has changed since the last list. */
function compare(before, now) {
  if (before === null) return;
  if (before.leader !== now.leader) {
    report(now.leader === null ? "The cluster has lost its leader" : `Node ${now.leader} leads`);
  }
  const known = new Map(before.members.map((member) => [member.id, member]));
  for (const member of now.members) {
    const old = known.get(member.id);
    known.delete(member.id);
    if (old === undefined) report(`Node ${member.id} has joined`);
    else if (old.reachable !== false && member.reachable === false) report(`Node ${member.id} cannot be reached`);
    else if (old.reachable === false && member.reachable) report(`Node ${member.id} can be reached again`);
    else if (old.role === "learner" && member.role !== "learner") report(`Node ${member.id} votes`);
  }
  for (const id of known.keys()) report(`Node ${id} has left`);
}

function report(text) {
  const now = new Date();
  const time = element("time", { dateTime: now.toISOString(), textContent: now.toLocaleTimeString() });
  $("#events").prepend(element("li", {}, time, text));
  while ($("#events").children.length > EVENTS_MAX) $("#events").lastChild.remove();
  $("#no-events").hidden = true;
}

function showCluster(list) {
  compare(cluster, list);
  cluster = list;
  const [className, text] = health(list);
  Object.assign($("#health"), { className: `health ${className}`, textContent: text });
  $("#title").textContent = `${list.cluster}, node ${list.node}`;
  document.title = `${className === "good" ? "" : "! "}${list.cluster}`;
  $("#members").replaceChildren(...list.members.map((member) => memberCard(member, ownId ?? list.node)));
}

/** Whether a call was refused because its caller is unknown, or may not make it. */
const isRefusal = ({ code }) => code === "unauthenticated" || code === "permission_denied";

function showLive(className, text) {
  Object.assign($("#live"), { className: `live ${className}`, textContent: text });
}

let ownId = null;

async function followProblem() {
  for (;;) {
    const status = await fetch("status", { signal: AbortSignal.timeout(SILENT_MS) }).catch(() => null);
    // A server without replication has no status.
    if (status?.status === 404) return;
    const now = status?.ok ? await status.json().then((it) => it.problem ?? null, () => problem) : problem;
    if (now !== problem) {
      problem = now;
      if (cluster !== null) showCluster(cluster);
    }
    await new Promise((resume) => setTimeout(resume, RETRY_MS));
  }
}

async function followCluster() {
  for (;;) {
    try {
      const status = await fetch("status", { signal: AbortSignal.timeout(SILENT_MS) });
      if (status.ok) ownId = (await status.json()).id;
      await follow("member.watch", (list) => {
        showLive("good", "Connected");
        showCluster({ ...list, node: ownId ?? list.node });
      });
      showLive("", "Connecting");
    } catch (error) {
      if (error.code === "unimplemented") {
        // A server without replication has no members.
        showLive("good", "Connected");
        Object.assign($("#health"), { className: "health warn", textContent: "One server without replication" });
        return;
      }
      if (isRefusal(error)) $("#token").hidden = false;
      showLive("bad", isRefusal(error) ? "A token is needed" : "No connection");
    }
    await new Promise((resume) => setTimeout(resume, RETRY_MS));
  }
}

// The metrics of this node.

/** The samples of a text in the OpenMetrics format: name, labels, value. */
function parseMetrics(text) {
  const samples = [];
  for (const line of text.split("\n")) {
    const match = line.match(/^(\w+)(?:\{(.*)\})? (\S+)/);
    if (!match) continue;
    const labels = Object.fromEntries([...(match[2] ?? "").matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)].map((it) => it.slice(1)));
    samples.push({ name: match[1], labels, value: Number(match[3]) });
  }
  return samples;
}

/** The calls of clients, not those of the other nodes. */
const isClients = ({ labels }) => labels.service !== "Raft";

function sum(samples, name, wanted = () => true) {
  return samples.filter((it) => it.name === name && wanted(it)).reduce((total, { value }) => total + value, 0);
}

/** How many observations each bucket of a histogram has, with all smaller ones. */
function buckets(samples, name, wanted = () => true) {
  const found = new Map();
  for (const { labels, value } of samples.filter((it) => it.name === `${name}_bucket` && wanted(it))) {
    const bound = labels.le === "+Inf" ? Infinity : Number(labels.le);
    found.set(bound, (found.get(bound) ?? 0) + value);
  }
  return found;
}

/** The bound in seconds under which 99 of 100 observations between two looks are; null without observations. */
function percentile99(before, now) {
  const grown = [...now].map(([bound, count]) => [bound, count - (before.get(bound) ?? 0)]).sort(([a], [b]) => a - b);
  const total = grown.at(-1)?.[1] ?? 0;
  return total === 0 ? null : grown.find(([, count]) => count >= 0.99 * total)[0];
}

const number = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });
const rate = (value) => `${number(value)}/s`;
const time = (value) => value === null ? "–" : value === Infinity ? "> 3 s" : `≤ ${number(value * 1000)} ms`;
const size = (value) => value < 1e6 ? `${number(value / 1e3)} kB` : value < 1e9 ? `${number(value / 1e6)} MB`
  : `${number(value / 1e9)} GB`;

const handling = "traitwire_rpc_handling_seconds";
const syncs = "traitwire_disk_wal_fsync_duration_seconds";
/** Each tile: its name, its value from two looks and the seconds between them, and how it is written. */
const TILES = [
  ["Calls", (now, before, s) => (sum(now, "traitwire_rpc_handled_total", isClients)
    - sum(before, "traitwire_rpc_handled_total", isClients)) / s, rate],
  ["Call latency (p99)", (now, before) => percentile99(buckets(before, handling, isClients), buckets(now, handling, isClients)), time],
  ["Entries applied", (now, before, s) => (sum(now, "traitwire_server_proposals_applied_total")
    - sum(before, "traitwire_server_proposals_applied_total")) / s, rate],
  ["Disk sync (p99)", (now, before) => percentile99(buckets(before, syncs), buckets(now, syncs)), time],
  ["Keys", (now) => sum(now, "traitwire_kv_keys"), number],
  ["Memory", (now) => sum(now, "process_resident_memory_bytes"), size],
  ["CPU", (now, before, s) => 100 * (sum(now, "process_cpu_seconds_total") - sum(before, "process_cpu_seconds_total")) / s,
    (value) => `${number(value)} %`],
  ["Connections", (now) => sum(now, "traitwire_rpc_connections"), number],
];

function curve(points) {
  const shown = points.map((value) => value === null || value === Infinity ? 0 : value);
  const top = Math.max(...shown, 1e-9);
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  const line = document.createElementNS("http://www.w3.org/2000/svg", "polyline");
  svg.setAttribute("viewBox", `0 0 ${POINTS - 1} 20`);
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  const from = POINTS - shown.length;
  line.setAttribute("points", shown.map((value, place) => `${from + place},${19 - 18 * value / top}`).join(" "));
  svg.append(line);
  return svg;
}

async function followMetrics() {
  const history = TILES.map(() => []);
  let before = null;
  let at = 0;
  for (;;) {
    try {
      const response = await fetch("metrics", { signal: AbortSignal.timeout(SILENT_MS) });
      const now = parseMetrics(await response.text());
      const seconds = (performance.now() - at) / 1000;
      at = performance.now();
      const started = "process_start_time_seconds";
      // The counters of a node that has started again begin with 0.
      if (before !== null && sum(before, started) === sum(now, started)) {
        $("#tiles").replaceChildren(...TILES.map(([name, read, write], place) => {
          const value = read(now, before, seconds);
          history[place] = [...history[place], value].slice(-POINTS);
          return element("li", {}, element("span", { className: "fact", textContent: name }),
            element("div", { className: "number", textContent: write(value) }), curve(history[place]));
        }));
      }
      before = now;
    } catch { /* The state of the connection is shown at the top. */ }
    await new Promise((resume) => setTimeout(resume, LOOK_EVERY_MS));
  }
}

// The keys.

/** What the table shows: keys with this prefix, up to the last one. */
let listed = { prefix: "", last: undefined };

async function list(isMore) {
  if (!isMore) listed = { prefix: $("#prefix").value, last: undefined };
  const own = listed;
  const rows = $("#keys tbody");
  $("#more").disabled = true;
  try {
    const page = await call("range", { prefix: own.prefix, after: own.last, limit: KEYS_PER_PAGE });
    // Another list may have begun.
    if (own !== listed) return;
    if (!isMore) rows.replaceChildren();
    for (const entry of page.entries) {
      const open = element("button", { type: "button", textContent: entry.key });
      open.addEventListener("click", () => edit(entry));
      const value = entry.value.length > VALUE_SHOWN ? `${entry.value.slice(0, VALUE_SHOWN)}…` : entry.value;
      rows.append(element("tr", {}, element("td", {}, open), element("td", { textContent: value }),
        element("td", { textContent: entry.version })));
      own.last = entry.key;
    }
    $("#keys").hidden = rows.children.length === 0;
    $("#more").hidden = !page.more;
    $("#keys-state").textContent = rows.children.length === 0 ? "No keys" : "";
  } catch (error) {
    if (own === listed) $("#keys-state").textContent = error.message;
  } finally {
    if (own === listed) $("#more").disabled = false;
  }
}

/** The entry in the editor; null for a new key. */
let edited = null;

function edit(entry) {
  edited = entry;
  $("#editor-title").textContent = entry === null ? "New key" : entry.key;
  $("#key-label").hidden = $("#key").hidden = entry !== null;
  $("#remove").hidden = entry === null;
  $("#key").value = entry?.key ?? $("#prefix").value;
  $("#value").value = entry?.value ?? "";
  $("#editor-state").textContent = "";
  $("#editor").showModal();
}

/** Changes the key in the editor, unless somebody else has changed it since it was listed. */
async function change(method, more) {
  try {
    const reply = await call(method, { key: $("#key").value, version: edited?.version ?? 0, ...more });
    if (reply.err !== null) {
      $("#editor-state").textContent = reply.err === "NoKey" ? "The key no longer exists."
        : `The key has version ${reply.version} now. List the keys again to see it.`;
      return;
    }
    $("#editor").close();
    await list(false);
  } catch (error) {
    $("#editor-state").textContent = error.message;
  }
}

// The page.

function setUpTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const root = document.documentElement;
  const chosen = localStorage.getItem("theme");
  if (chosen === "dark" || chosen === "light") root.dataset.theme = chosen;
  const other = () => (root.dataset.theme ?? (system.matches ? "dark" : "light")) === "dark" ? "light" : "dark";
  const show = () => { $("#theme").textContent = other() === "dark" ? "Dark" : "Light"; };
  $("#theme").addEventListener("click", () => {
    root.dataset.theme = other();
    localStorage.setItem("theme", root.dataset.theme);
    show();
  });
  system.addEventListener("change", show);
  show();
}

$("#search").addEventListener("submit", (event) => { event.preventDefault(); list(false); });
$("#more").addEventListener("click", () => list(true));
$("#new").addEventListener("click", () => edit(null));
$("#editor form").addEventListener("submit", (event) => {
  event.preventDefault();
  change("put", { value: $("#value").value });
});
$("#close").addEventListener("click", () => $("#editor").close());
$("#remove").addEventListener("click", () => change("delete", {}));
$("#token").addEventListener("click", () => {
  $("#token-dialog").returnValue = "";
  $("#token-dialog").showModal();
});
$("#token-dialog").addEventListener("close", () => {
  if ($("#token-dialog").returnValue !== "use") return;
  token = $("#token-input").value.trim();
  sessionStorage.setItem("token", token);
  list(false);
});
$("#token").hidden = !token;
setUpTheme();
followCluster();
followProblem();
followMetrics();
list(false);
