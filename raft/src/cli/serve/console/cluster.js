
// The cluster: its members, its health and its changes.

/** How long a node without a leader waits for each of its peers. */
const PROBE_MS = 1500;
/** How long a node's problem is shown after that node has last answered. */
const PROBLEM_MS = 30000;
/** How many requests in a row must fail behind a load balancer, which may still send some to a dead node. */
const BALANCED_TRIES = 4;
const CHANGES_MAX = 100;

/**
 * @typedef {object} Member
 * @property {number} id
 * @property {string} url
 * @property {string} role
 * @property {number | null} [behind]
 * @property {boolean | null} [reachable]
 * @property {string} [reason] Why it cannot be reached. The page adds this during an outage.
 */
/** @typedef {{cluster: string, node: number, leader: number | null, members: Member[], joint?: boolean}} MemberList */
/** @typedef {Pick<Member, "reachable"> & {id: number | null}} Reporter A member, or the node behind this URL. */

/** @type {MemberList | null} */
let cluster = null;
/**
 * The nodes that have answered at this URL, by id: the problem of each, and when it has said so.
 * @type {Map<number | null, {problem?: string | null, at?: number}>}
 */
const seen = new Map();
/**
 * Without a leader: the node that has called its peers, and why each one that is down has failed.
 * @type {{node: number, reasons: Map<number, string>} | null}
 */
let outage = null;
/**
 * The last known members, whose URLs help when this one is silent.
 * @type {Member[]}
 */
let lastMembers = [];
let [answers, isAlone, needsToken, isOriginRefused] = [true, false, false, false];

const isBalanced = () => seen.size > 1;
/** The node behind this URL, if there is exactly one. */
const ownId = () => seen.size === 1 ? [...seen.keys()][0] : null;
/** @param {Member} member */
const isBehind = (member) => (member.behind ?? 0) > 1000;
/** @param {Reporter} member */
const isDown = (member) => member.reachable === false;
/** @param {Member[]} members */
const named = (members) =>
  `node${members.length === 1 ? "" : "s"} ${new Intl.ListFormat("en").format(members.map(({ id }) => `${id}`))}`;

/** A status has all problems in one text, joined by semicolons. This finds the one that `Pauses::describe` writes. */
const PAUSE = /(?:^|; )(`[^`]+`(?:, `[^`]+`)* (?:is|are) paused \(.*[ -]method resume(?: --all)?` ends that)(?=; |$)/;

/**
 * The problems that a node has reported lately, including a pause. Empty if it has none.
 * @param {Reporter} member
 * @returns {string}
 */
function reportOf(member) {
  const said = seen.get(member.id);
  if (!said || isDown(member) || performance.now() - (said.at ?? 0) >= PROBLEM_MS) return "";
  return said.problem ?? "";
}

/** @param {Reporter} member */
const problemOf = (member) => reportOf(member).replace(PAUSE, "").replace(/^; /, "");

/**
 * What an operator should know first: a class and a few sentences.
 * @param {MemberList} list
 * @returns {[string, string]}
 */
function health(list) {
  const [className, sentences] = healthOfNodes(list);
  const reporting = isBalanced() ? list.members : [{ id: ownId() }];
  const paused = reporting.map((member) => reportOf(member).match(PAUSE)).find((match) => match !== null);
  if (paused === undefined) return [className, sentences];
  const notice = `Paused by an operator: ${paused[1]}.`;
  // A pause is deliberate, so a fault comes first and keeps its colour.
  if (className === "good") return ["warn", `${notice} ${sentences}`];
  return [className, `${sentences.replace(/\.$/, "")}. ${notice}`];
}

/**
 * The same without a pause, which is not a fault of any node.
 * @param {MemberList} list
 * @returns {[string, string]}
 */
function healthOfNodes({ leader, members, joint }) {
  const voters = members.filter(({ role }) => role !== "learner");
  const [lost, quorum] = [voters.filter(isDown), Math.floor(voters.length / 2) + 1];
  if (leader === null) {
    const down = lost.length > 0 && outage ? ` Node ${outage.node} cannot reach ${named(lost)}.` : "";
    const needed = joint || voters.length < 2 ? "" : ` A quorum needs ${quorum} of the ${voters.length} voters.`;
    return ["bad", `No leader: reads and writes fail.${down}${needed}`];
  }
  const degraded = (isBalanced() ? members : [{ id: ownId() }]).find(problemOf);
  if (degraded)
    return ["bad", `${isBalanced() ? `Node ${degraded.id}` : "This node"} has a problem: ${problemOf(degraded)}`];
  // Only the leader knows whom it reaches.
  if (!members.find(({ id }) => id === leader)?.reachable)
    return ["warn", `The leader, node ${leader}, does not answer.`];
  const down = lost.length > 0 ? `${lost.length} of ${voters.length} nodes cannot be reached: ${named(lost)}. ` : "";
  // Two quorums decide then, and the list does not say who belongs to the old one.
  if (joint) return ["warn", `${down}The members are changing.`];
  const spare = voters.length - lost.length - quorum;
  if (spare < 0) return ["bad", `${down}The quorum is lost: reads and writes fail.`];
  if (down) {
    return ["warn", `${down}The cluster still serves, ${spare > 0
      ? `and survives ${counted(spare, "more failure")}`
      : "but survives no further failure"}.`];
  }
  const survives = `The cluster survives ${spare > 0 ? counted(spare, "failure") : "no failure"}.`;
  if (members.some(isDown))
    return ["warn", `A learner cannot be reached: ${named(members.filter(isDown))}. ${survives}`];
  if (members.some(isBehind)) return ["warn", `Catching up: ${named(members.filter(isBehind))}. ${survives}`];
  return ["good", `${voters.length === 1
    ? "The node serves"
    : `All ${voters.length} nodes serve, and node ${leader} leads`}. ${survives}`];
}

/** @param {Member} member */
function memberCard(member) {
  const { id, url, role, behind, reachable, reason = "" } = member;
  const card = element("li", { className: isDown(member) ? "down" : "" }, element("div", { className: "name" },
    element("span", { textContent: id === ownId() ? `Node ${id}, this one` : `Node ${id}` }),
    element("span", { className: `role ${role}`, textContent: role })));
  if (url) card.append(id === ownId() ? element("span", { className: "fact", textContent: url })
    : element("a", { href: url, textContent: url }));
  const [className, fact] = isDown(member) ? ["fact bad", "cannot be reached"]
    : behind === null || behind === undefined ? ["fact", reachable ? "running" : "progress unknown"]
    : behind === 0 ? ["fact", "up to date"]
    : [isBehind(member) ? "fact warn" : "fact", `${counted(behind, "entry", "entries")} behind`];
  card.append(element("span", { className, textContent: fact }));
  if (reason)
    card.append(element("span", { className: "fact", textContent: reason.replace("client error (Connect): ", "") }));
  return card;
}

/**
 * Reports what has changed since the last list.
 * @param {MemberList | null} before
 * @param {MemberList} now
 */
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

/** @param {string} text */
function report(text) {
  const now = new Date();
  const time = element("time", { dateTime: now.toISOString(), textContent: inUtc(now) });
  $("#changes").prepend(element("li", {}, time, text));
  while ($("#changes").children.length > CHANGES_MAX) $("#changes").lastChild?.remove();
  $("#no-changes").hidden = true;
}

/**
 * @param {string} className
 * @param {string} message
 */
function showHealth(className, message) {
  // A node words its problems for a terminal, with names in backticks.
  const text = message.replace(/`([^`]+)`/g, "“$1”");
  announce($("#health"), `health ${className}`, text);
  // The other pages show only that there is something to look at.
  Object.assign($("#cluster-tab"), { className, title: text });
  showTitle();
}

/** Shows what is known now. What a node has said before it fell silent is not. */
function showCluster() {
  /** @param {Member} it */
  const probed = (it) => ({ ...it, reachable: !outage?.reasons.has(it.id), reason: outage?.reasons.get(it.id) });
  const members = (cluster?.members ?? []).map((it) => outage ? probed(it) : it);
  /** @param {Member} member */
  const link = ({ url }) => element("li", {}, element("a", { href: url, textContent: url }));
  update($("#members"), answers ? members.map(memberCard)
    : lastMembers.filter(({ id, url }) => url && id !== ownId()).map(link));
  $("#backup").hidden = isAlone || isStateClosed();
  if (!answers) {
    showLive("bad", "No connection");
    showHealth("bad", `${isBalanced() ? "No node answers at this URL" : "This node does not answer"}, `
      + "so the state of the cluster is unknown");
  } else if (isAlone) {
    showLive("good", "Connected");
    showHealth("warn", "One server without replication");
  } else if (cluster === null && isOriginRefused) {
    showLive("bad", "Refused");
    showHealth("warn", `The node refuses calls from ${location.origin}. `
      + "Let the proxy pass the Host header on, or start the nodes with --allow-origin");
  } else if (cluster === null) {
    showLive(needsToken ? "bad" : "", needsToken ? "A token is needed" : "Connecting");
    showHealth("warn", needsToken ? "Log in with a token to see the cluster" : "The state of the cluster is unknown");
  } else {
    showLive("good", "Connected");
    showHealth(...health({ ...cluster, members }));
    $("#title").textContent = ownId() === null ? cluster.cluster : `${cluster.cluster}, node ${ownId()}`;
  }
}

/**
 * @param {string} className
 * @param {string} text
 */
function showLive(className, text) {
  announce($("#live"), `live ${className}`, text);
}

/** Notes the status of whichever node answers, and returns whether one has. */
async function readStatus() {
  // A server without replication has no status.
  const response = await fetchPage(isAlone ? "livez" : "status", STATUS_MS).catch(() => null);
  const status = await response?.json().catch(() => null);
  if (response?.ok && status?.id) seen.set(status.id, { problem: status.problem, at: performance.now() });
  // A proxy in front of the node answers with these.
  return response !== null && (Boolean(status?.code) || ![502, 503, 504].includes(response.status));
}

async function followStatus() {
  for (;;) {
    let hasAnswered = false;
    for (let tries = isBalanced() ? BALANCED_TRIES : 1; tries > 0 && !hasAnswered; tries--)
      hasAnswered = await readStatus();
    if (answers !== hasAnswered) report(hasAnswered ? "The connection is back" : "The connection is lost");
    answers = hasAnswered;
    showCluster();
    await pauseAbout(RETRY_MS);
  }
}

/** Only a leader tracks its peers. Without one, the node that has listed the members calls them. */
async function followOutage() {
  for (;;) {
    if (cluster?.leader === null) {
      /** @type {{status: {id: number}, unreachable: {id: number, reason: string}[]} | null} */
      const found = await call("rsm.overview", { id: cluster.node, probe_ms: PROBE_MS }).catch(() => null);
      if (found && cluster?.leader === null) {
        outage = { node: found.status.id, reasons: new Map(found.unreachable.map(({ id, reason }) => [id, reason])) };
        showCluster();
      }
    }
    await pause(RETRY_MS);
  }
}

async function followCluster() {
  /** @type {MemberList | null} */
  let last = null;
  while (!isAlone) {
    try {
      await follow("member.watch", (list) => {
        compare(last, list);
        last = cluster = list;
        lastMembers = list.members;
        if (list.leader !== null) outage = null;
        needsToken = false;
        showCluster();
      });
    } catch (thrown) {
      const error = /** @type {Failure} */ (thrown);
      // A server without replication has no members.
      isAlone = error.code === "unimplemented";
      isOriginRefused = isRefusal(error) && /pages of (the origin|other origins)/.test(error.message);
      needsToken = isRefusal(error) && !isOriginRefused;
      if (needsToken) $("#token").hidden = false;
    }
    cluster = outage = null;
    showCluster();
    await pause(RETRY_MS);
  }
}

/** @type {Page} It follows the cluster also while another page is open, so that its curves and changes have no gaps. */
const clusterPage = {
  name: "cluster",
  title: "Cluster",
  claims: () => false,
  setUp() {
    $("#backup").addEventListener("click", downloadBackup);
    followCluster();
    followStatus();
    followOutage();
    followMetrics();
  },
};
