// Three nodes of `jobs` on this machine.
import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { openSync } from "node:fs";
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

/** How long anything may take before it counts as stuck. */
export const WAIT_MS_MAX = 120_000;

/** Below the ports of outgoing connections, so that none takes a port before its node does. */
let nextPort = randomInt(27_000, 27_900);

export async function waitUntil(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + WAIT_MS_MAX;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`waited ${WAIT_MS_MAX} ms until ${what}`);
    await sleep(20);
  }
}

export async function freeUrl(): Promise<string> {
  for (;;) {
    const port = nextPort++;
    const server = createServer().listen(port, "127.0.0.1");
    const isFree = await once(server, "listening").then(() => true, () => false);
    await new Promise((resolve) => server.close(resolve));
    if (isFree) return `http://127.0.0.1:${port}`;
  }
}

async function isLeader(url: string): Promise<boolean> {
  try {
    const response = await fetch(`${url}/status`);
    const status: { role: string } = await response.json();
    return status.role === "leader";
  } catch {
    return false;
  }
}

export class Cluster {
  readonly urls: string[];
  private readonly nodes = new Map<string, ChildProcess>();

  /** Starts nodes that pages of `origin` may call. They stop when this process ends. */
  static async start(origin: string): Promise<Cluster> {
    const cluster = new Cluster([await freeUrl(), await freeUrl(), await freeUrl()], origin);
    await cluster.leader();
    return cluster;
  }

  private constructor(urls: string[], origin: string) {
    this.urls = urls;
    const peers = urls.map((url, index) => `${index + 1}=${url}`).join(",");
    for (const [index, url] of urls.entries()) {
      const name = `node-${index + 1}`;
      const log = openSync(`${name}.log`, "w");
      const options = [`--id=${index + 1}`, `--listen=${new URL(url).host}`, `--data=${name}`, `--peers=${peers}`];
      options.push(`--allow-origin=${origin}`, "--election-timeout=600ms", "--stop-with-stdin");
      this.nodes.set(url, spawn("jobs", ["serve", ...options], { stdio: ["pipe", log, log] }));
    }
  }

  async leader(): Promise<string> {
    let leader = "";
    await waitUntil("a node leads", async () => {
      const leads = await Promise.all(this.urls.map(isLeader));
      leader = this.urls[leads.indexOf(true)] ?? "";
      return leader !== "";
    });
    return leader;
  }

  async kill(url: string): Promise<void> {
    const node = this.nodes.get(url);
    if (node?.kill("SIGKILL")) await once(node, "exit");
  }

  async stop(): Promise<void> {
    await Promise.all(this.urls.map((url) => this.kill(url)));
  }
}
