// The generated client when its URL comes to lead to another cluster. The argument is the path of `traitwire`.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";

import { Client } from "./client.js";

const PATIENCE = { retryMs: 120_000, attemptTimeoutMs: 120_000 };
const REFUSAL = { executed: "no", message: /the client has used the cluster [0-9a-f]{32}.* restart the client/ };
const directory = mkdtempSync(`${tmpdir()}/traitwire-`);
const nodes: ChildProcess[] = [];

/** Starts a cluster of one node, whose key `url` has its URL. */
async function newCluster(name: string): Promise<string> {
  const options = ["serve", "--listen=127.0.0.1:0", `--data=${directory}/${name}`];
  const node = spawn(process.argv[2]!, options, { stdio: ["ignore", "pipe", "ignore"] });
  nodes.push(node);
  const url = /http:\/\/[0-9.:]+/.exec(String(await once(node.stdout, "data")))![0];
  await new Client([url], PATIENCE).kv.put({ key: "url", value: url, version: 0 });
  return url;
}

try {
  const first = await newCluster("first");
  const second = await newCluster("second");
  // The URL `moving` leads to this node.
  let target = first;
  const send = (url: string, init: RequestInit) => fetch(url.replace("moving", target), init);

  const single = new Client("moving", { fetch: send });
  const listed = new Client(["moving", first], { ...PATIENCE, fetch: send });
  assert.equal((await single.kv.get({ key: "url" })).value, first);
  for await (const _ of listed.kvWatch.watch({})) break;
  target = second;
  await assert.rejects(single.kv.put({ key: "lost", value: "", version: 0 }), REFUSAL);
  assert.equal((await new Client([second], PATIENCE).kv.get({ key: "lost" })).err, "NoKey");
  assert.equal((await listed.kv.get({ key: "url" })).value, first, "a stream has bound the client");

  // A stream is refused too. The failure of the next node must not hide that cause.
  let attempts = 0;
  const stopping = new Client(["moving", "dead"], {
    ...PATIENCE,
    fetch: async (url, init) => {
      if (url.startsWith("moving")) return send(url, init);
      attempts += 1;
      return Response.json({ code: "internal", message: "dead", details: [{ executed: "no" }] }, { status: 500 });
    },
  });
  await stopping.kv.get({ key: "url" });
  target = first;
  await assert.rejects(stopping.kvWatch.watch({})[Symbol.asyncIterator]().next(), REFUSAL);
  assert.equal(attempts, 1);

  // Neither of two first calls names a cluster, so the one that fails may have run.
  const urls = [first, second];
  const split = new Client(["moving"], {
    ...PATIENCE,
    fetch: (url, init) => fetch(url.replace("moving", urls.pop()!), init),
  });
  const calls = [1, 2].map(() => split.kv.put({ key: "twice", value: "", version: 0 }));
  const errors = (await Promise.allSettled(calls)).flatMap((it) => (it.status === "rejected" ? [it.reason] : []));
  assert.deepEqual(
    errors.map(({ code, executed }) => [code, executed]),
    [["failed_precondition", "unknown"]],
  );
} finally {
  for (const node of nodes) {
    node.kill("SIGKILL");
    await once(node, "exit");
  }
  rmSync(directory, { recursive: true });
}
