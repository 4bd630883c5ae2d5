// Runs the worker of docs/typescript.md, and drives the page through faults. `.ci/browser` prepares its directory.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { type Plugin, preview } from "vite";
import { Cluster, freeUrl, WAIT_MS_MAX, waitUntil } from "./cluster.ts";
import { Client } from "./jobs-client.mts";
import { Network } from "./network.ts";
import { Tab } from "./tab.ts";

/** The first `resumeMs` of a page whose time must not run out. */
const RESUME_MS = 4_000;

const network = new Network();
const tokens: Plugin = {
  name: "tokens",
  configurePreviewServer(server) {
    server.middlewares.use("/token", (_, response) => response.end(String(network.token)));
  },
};
const origin = await freeUrl();
const address = { host: "127.0.0.1", port: Number(new URL(origin).port), strictPort: true };
const site = await preview({ root: "app", plugins: [tokens], preview: address });
const cluster = await Cluster.start(origin);
const client = new Client(cluster.urls, { retryMs: WAIT_MS_MAX });
const proxies = new Map<string, string>();
for (const url of cluster.urls) proxies.set(url, await network.proxy(url));
const urls = [...proxies.values()];

/** The jobs that the checks have asked for. Jobs are numbered, so a command that runs twice shows in the next reply. */
let added = 0;
/** Those that are not finished. */
let open = 0;

/** Returns the number that the next job must get. */
function countJob(): number {
  added += 1;
  open += 1;
  return added;
}

async function addFromOutside(): Promise<void> {
  const number = countJob();
  assert.equal(await client.jobs.add({ task: "print" }), number);
}

async function addFromPage(tab: Tab): Promise<void> {
  const number = countJob();
  await tab.clickAdd();
  await tab.shows("added", number);
}

async function worker(): Promise<void> {
  const guide = readFileSync("typescript.md", "utf8");
  const source = /```ts\n(\/\/ worker\.mts\n.*?)```/s.exec(guide)?.[1];
  assert(source !== undefined, "the guide has no worker.mts");
  writeFileSync("worker.mts", source.replace("./jobs-client.mjs", "./jobs-client.mts"));
  const output = execFileSync(process.execPath, ["worker.mts", ...cluster.urls], { timeout: WAIT_MS_MAX });
  added += 1;
  assert.equal(String(output), `finished ${added}\n`);
}

async function query(): Promise<void> {
  await addFromOutside();
  await Tab.with(origin, { urls, streams: 0 }, (tab) => tab.shows("open", open));
}

/** The page retries for ten minutes, so only a stream that fails at once shows its error in time. */
async function sixStreams(): Promise<void> {
  const fiveOfSix = () => [...Array<number>(5).fill(open), "failed: resource_exhausted, executed: no"];
  await Tab.with(origin, { urls: urls.slice(0, 1), streams: 6 }, async (tab) => {
    await tab.shows("live", ...fiveOfSix());
    await addFromPage(tab);
    await tab.shows("live", ...fiveOfSix());
  });
}

/**
 * Checks that a live query outlives a loss of the network, of which the client must not count the `ms` that
 * `interrupt` gets. On a slow machine, the rest can rightly use up `resumeMs`. The check then starts again with more.
 */
async function outlives(interrupt: (tab: Tab, ms: number) => Promise<void>): Promise<void> {
  for (let resumeMs = RESUME_MS; resumeMs < WAIT_MS_MAX; resumeMs *= 2) {
    const uncountedMs = 1.25 * resumeMs;
    // An attempt that a sleep interrupts counts with up to this much.
    const attemptTimeoutMs = resumeMs / 4;
    const hasOutlived = await Tab.with(origin, { urls, streams: 1, resumeMs, attemptTimeoutMs }, async (tab) => {
      await waitUntil("the stream has begun or ended", () => isConnectedOrFailed(tab));
      if (await tab.hasFailed("live")) return false;
      const start = performance.now();
      await interrupt(tab, uncountedMs);
      network.isDown = false;
      await waitUntil("the stream is back or has ended", () => isConnectedOrFailed(tab));
      if (await tab.hasFailed("live")) {
        const countedMs = performance.now() - start - uncountedMs;
        assert(countedMs >= attemptTimeoutMs, `the stream has ended after ${countedMs} of ${resumeMs} ms`);
        return false;
      }
      await addFromOutside();
      await tab.shows("live", open);
      return true;
    });
    if (hasOutlived) return;
  }
  assert.fail("the stream has ended with every `resumeMs`");
}

async function isConnectedOrFailed(tab: Tab): Promise<boolean> {
  const texts = await tab.texts("live");
  return texts.some((text) => !text.endsWith("connecting"));
}

async function sleeping(tab: Tab, ms: number): Promise<void> {
  network.cut();
  // By then the client spends nearly all its time in pauses, so the sleep begins in one.
  await awaitRetries(tab, 5);
  await tab.freeze(ms);
  // The network returns later than the page. The first of these may be of an attempt from before the sleep.
  await awaitRetries(tab, 2);
}

/** Waits until the stream has announced this many further retries, or has ended. */
async function awaitRetries(tab: Tab, count: number): Promise<void> {
  const retries = async () => Number(await tab.texts("retries"));
  const wanted = (await retries()) + count;
  await waitUntil("the stream tries again", async () => (await retries()) >= wanted || (await tab.hasFailed("live")));
}

async function offline(tab: Tab, ms: number): Promise<void> {
  await tab.setOffline(true);
  network.cut();
  await tab.shows("live", "reconnecting");
  await sleep(ms);
  network.isDown = false;
  await tab.setOffline(false);
}

/** The network fails between a command and its reply, and the token expires meanwhile. */
async function outage(): Promise<void> {
  await Tab.with(origin, { urls, streams: 3 }, async (tab) => {
    await tab.shows("live", open, open, open);
    const lost = network.loseReply(() => {
      network.cut();
      network.token += 1;
    });
    await Promise.all([addFromPage(tab), lost.then(() => endOutage(tab))]);
    await tab.shows("live", open, open, open);
    await addFromPage(tab);
    await tab.shows("live", open, open, open);
  });
}

async function endOutage(tab: Tab): Promise<void> {
  await tab.shows("live", "reconnecting", "reconnecting", "reconnecting");
  await addFromOutside();
  network.isDown = false;
}

/** The leader dies between a command and its reply. It comes first in the page's list, so it has the streams too. */
async function kill(): Promise<void> {
  const first = proxies.get(await cluster.leader());
  const leaderFirst = [...urls.filter((url) => url === first), ...urls.filter((url) => url !== first)];
  await Tab.with(origin, { urls: leaderFirst, streams: 3 }, async (tab) => {
    await tab.shows("live", open, open, open);
    const lost = network.loseReply(async () => cluster.kill(await cluster.leader()));
    await Promise.all([addFromPage(tab), lost]);
    await addFromPage(tab);
    await tab.shows("live", open, open, open);
    await tab.shows("open", open);
  });
}

const checks: Record<string, () => Promise<void>> = {
  [`the worker runs in Node ${process.version} as it is`]: worker,
  "a query shows its reply": query,
  "a sixth stream fails at once, and calls still work": sixStreams,
  "a live query outlives a sleep": () => outlives(sleeping),
  "a live query outlives a time offline": () => outlives(offline),
  "live queries and a command outlive an outage and their token": outage,
  "live queries and a command outlive the leader": kill,
};

try {
  for (const [name, check] of Object.entries(checks)) {
    await check();
    assert.equal(await client.jobs.open(), open, "each command runs once");
    console.log(`browser: ${name}`);
  }
} finally {
  network.stop();
  await cluster.stop();
  await site.close();
}
