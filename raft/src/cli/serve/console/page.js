
"use strict";

// All texts become text nodes, never HTML.

const $ = (selector) => document.querySelector(selector);

/** The interval between two looks at the metrics, and how many of them the curves show. */
const LOOK_EVERY_MS = 2000;
const FIRST_LOOK_MS = 500;
const POINTS = 60;
/** The pause before a broken stream is opened again. */
const RETRY_MS = 1000;
/** A stream without even a sign of life for this long is broken: there is one every 5 s. */
const SILENT_MS = 15000;
/** A node that takes longer for its status counts as gone. */
const STATUS_MS = 2500;
const EVENTS_MAX = 100;
const TITLE = document.title;

function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

/** Characters that a page would hide, or that would reorder the text around them. */
const HIDDEN = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;
const escapeAll = (text) => JSON.stringify(text)
  .replace(HIDDEN, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);

const pause = (ms) => new Promise((resume) => setTimeout(resume, ms));

// Calls.

let token = sessionStorage.getItem("token");
/** The token that the node has refused last. The page asks for another one once. */
let refusedToken;

/** Calls a method of this node. */
async function request(method, body, accept = "application/json", signal = AbortSignal.timeout(SILENT_MS)) {
  const headers = { "Content-Type": "application/json", Accept: accept };
  const sent = token;
  if (sent) headers.Authorization = `Bearer ${sent}`;
  const response = await fetch(method, { method: "POST", headers, body: JSON.stringify(body), signal });
  if (response.ok) return response;
  const error = await response.json().catch(() => ({}));
  const failure = new Error(error.message ?? `${response.status} ${response.statusText}`);
  failure.code = error.code;
  if (error.code === "unauthenticated" && sent === token && refusedToken !== token) {
    refusedToken = token;
    $("#token").hidden = false;
    askForToken(token ? "The node does not accept this token." : "");
  }
  throw failure;
}

const call = async (method, body) => (await request(method, body)).json();

/** Calls `take` with each item of a stream, until it ends. */
async function follow(method, take, message = {}) {
  const silence = new AbortController();
  const listen = () => setTimeout(() => silence.abort(), SILENT_MS);
  let timer = listen();
  try {
    const response = await request(method, message, "application/jsonl", silence.signal);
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
let ownId = null;
/** Where else the cluster can be seen. */
let otherUrls = [];
let [answers, isAlone, needsToken] = [true, false, false];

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

function showHealth(className, text) {
  Object.assign($("#health"), { className: `health ${className}`, textContent: text });
  document.title = `${className === "good" ? "" : "! "}${cluster?.cluster ?? TITLE}`;
}

/** Shows what is known now. What a node has said before it fell silent is not. */
function show() {
  const isKnown = answers && cluster !== null;
  document.body.classList.toggle("silent", !answers);
  $("#members").replaceChildren(...(isKnown ? cluster.members : []).map((it) => memberCard(it, ownId ?? cluster.node)));
  if (!answers) {
    showLive("bad", "No connection");
    showHealth("bad", "This node does not answer, so the state of the cluster is unknown");
    $("#members").append(...otherUrls.map((url) => element("li", {}, element("a", { href: url, textContent: url }))));
  } else if (isAlone) {
    showLive("good", "Connected");
    showHealth("warn", "One server without replication");
  } else if (cluster === null) {
    showLive(needsToken ? "bad" : "", needsToken ? "A token is needed" : "Connecting");
    showHealth("warn", needsToken ? "Log in with a token to see the cluster" : "The state of the cluster is unknown");
  } else {
    showLive("good", "Connected");
    showHealth(...health(cluster));
    $("#title").textContent = `${cluster.cluster}, node ${cluster.node}`;
  }
}

/** Whether a call was refused because its caller is unknown, or may not make it. */
const isRefusal = ({ code }) => code === "unauthenticated" || code === "permission_denied";

function showLive(className, text) {
  Object.assign($("#live"), { className: `live ${className}`, textContent: text });
}

async function followStatus() {
  for (;;) {
    // A server without replication has no status.
    const response = await fetch(isAlone ? "livez" : "status", { signal: AbortSignal.timeout(STATUS_MS) }).catch(() => null);
    const status = response?.ok && !isAlone ? await response.json().catch(() => null) : null;
    const before = JSON.stringify([answers, problem, ownId]);
    const answered = answers;
    // A proxy in front of the node answers with these.
    answers = response !== null && ![502, 504].includes(response.status);
    if (answers !== answered) report(answers ? "This node answers again" : "This node does not answer");
    if (status !== null) [ownId, problem] = [status.id, status.problem ?? null];
    if (before !== JSON.stringify([answers, problem, ownId])) show();
    await pause(RETRY_MS);
  }
}

async function followCluster() {
  let last = null;
  while (!isAlone) {
    try {
      await follow("member.watch", (list) => {
        compare(last, list);
        last = cluster = { ...list, node: ownId ?? list.node };
        otherUrls = list.members.filter(({ id, url }) => url && id !== cluster.node).map(({ url }) => url);
        needsToken = false;
        show();
      });
    } catch (error) {
      // A server without replication has no members.
      isAlone = error.code === "unimplemented";
      needsToken = isRefusal(error);
      if (needsToken) $("#token").hidden = false;
    }
    cluster = null;
    show();
    await pause(RETRY_MS);
  }
}

/** Shows the release of the node, and how much room it has. */
async function showSpace() {
  if (cluster === null) return;
  const [space, { release }] = await Promise.all([call("rsm.space", {}), call("rsm.versions", {})]);
  const { state_bytes: state, quota_bytes: quota, disk_free_bytes: free, tables } = space;
  $("#space").textContent = `Release ${release}. The state has ${size(state)}${quota ? `, and a quota of ${size(quota)}` : ""}.`
    + (tables ? ` Its tables have ${tables.rows} rows in ${size(tables.file_bytes)} of files.` : "")
    + (typeof free === "number" ? ` The disk has ${size(free)} free.` : "");
  Object.assign($("#quota"), { hidden: !quota, value: quota ? state / quota : 0 });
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
  if (shown.length === 1) shown.push(shown[0]);
  const step = (POINTS - 1) / (shown.length - 1);
  line.setAttribute("points", shown.map((value, place) => `${step * place},${19 - 18 * value / top}`).join(" "));
  svg.append(line);
  return svg;
}

/** Shows the rate of each method that has ever run here. */
function showMethods(now, before, seconds) {
  const name = "traitwire_service_calls_total";
  const used = now.filter((it) => it.name === name && it.value > 0);
  $("#no-methods").hidden = used.length > 0;
  $("#methods tbody").replaceChildren(...used.map(({ labels: { method }, value }) => {
    const grown = value - sum(before, name, ({ labels }) => labels.method === method);
    return element("tr", {}, element("td", { textContent: method }), element("td", { textContent: rate(grown / seconds) }));
  }));
}

/** Shows the last value and the curve of each tile. One without values takes the same room. */
function showTiles(history) {
  $("#tiles").replaceChildren(...TILES.map(([name, , write], place) => {
    const values = history[place];
    return element("li", {}, element("span", { className: "fact", textContent: name }),
      element("div", { className: "number", textContent: values.length > 0 ? write(values.at(-1)) : "–" }), curve(values));
  }));
}

async function followMetrics() {
  const history = TILES.map(() => []);
  showTiles(history);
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
        TILES.forEach(([, read], place) => { history[place] = [...history[place], read(now, before, seconds)].slice(-POINTS); });
        showTiles(history);
        showMethods(now, before, seconds);
      }
      before = now;
      await showSpace();
    } catch { /* The state of the connection is shown at the top. */ }
    await pause(history[0].length === 0 ? FIRST_LOOK_MS : LOOK_EVERY_MS);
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

function askForToken(reason) {
  if ($("#token-dialog").open) return;
  $("#token-state").textContent = reason;
  $("#token-dialog").returnValue = "";
  $("#token-dialog").showModal();
}

function setUpToken(onToken) {
  $("#token").addEventListener("click", () => askForToken(""));
  $("#token-dialog").addEventListener("close", () => {
    if ($("#token-dialog").returnValue !== "use") return;
    token = $("#token-input").value.trim().replace(/^bearer\s+/i, "");
    sessionStorage.setItem("token", token);
    onToken();
  });
  $("#token").hidden = !token;
}

/** Starts the page. The part for the service calls this, with what it does when there is a new token. */
function start(onToken = () => {}) {
  setUpTheme();
  setUpToken(onToken);
  followCluster();
  followStatus();
  followMetrics();
}
