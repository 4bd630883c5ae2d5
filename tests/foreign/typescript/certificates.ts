// The generated client with the guide's `fetch`, while certificates change. The argument is the path of `traitwire`.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { inspect } from "node:util";

import { Client, RpcError } from "./client.js";
import { tlsFetch } from "./tls-fetch.mjs";

const program = process.argv[2]!;
const directory = mkdtempSync(`${tmpdir()}/traitwire-`);
process.chdir(directory);
const traitwire = (line: string) => execFileSync(program, line.split(" "), { stdio: "ignore" });
for (const ca of ["old", "new"]) {
  traitwire(`cert ca --dir ${ca}`);
  traitwire(`cert node 1 --host 127.0.0.1 --dir ${ca}`);
}

const tokens: unknown[] = [];
const server = createServer({ cert: readFileSync("new/node-1.pem"), key: readFileSync("new/node-1.key") });
server.on("request", (request, response) => {
  tokens.push(request.headers.authorization);
  response.end('{"version":1}');
});
await once(server.listen(0, "127.0.0.1"), "listening");

function clientOf(url: string): Client {
  return new Client([url], { headers: { Authorization: "Bearer sesame" }, fetch: tlsFetch("old/ca.pem") });
}

const put = (client: Client) => client.kv.put({ key: "a", value: "", version: 0 }, { timeoutMs: 600_000 });

/** The call must end long before its timeout, as `unavailable`. */
async function assertRefused(client: Client, reason: RegExp): Promise<void> {
  const error: unknown = await put(client).catch((error: unknown) => error);
  assert.ok(error instanceof RpcError && error.cause instanceof TypeError, inspect(error));
  assert.deepEqual([error.code, error.executed], ["unavailable", "no"]);
  assert.match(error.message, reason);
  assert.doesNotMatch(inspect([error, client], { depth: null, showHidden: true }), /sesame/);
}

const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
const client = clientOf(url);
await assertRefused(new Client([url]), /certificate/);
await assertRefused(client, /certificate/);
appendFileSync("old/ca.pem", readFileSync("new/ca.pem"));
assert.equal((await put(client)).version, 1);
const both = readFileSync("old/ca.pem");
writeFileSync("old/ca.pem", "");
assert.equal((await put(client)).version, 1);
traitwire("cert revoke new/node-1.pem --dir new");
writeFileSync("old/ca.pem", Buffer.concat([both, readFileSync("new/ca.pem")]));
await assertRefused(client, /revoked/);
assert.deepEqual(tokens, ["Bearer sesame", "Bearer sesame"]);

// This node takes only callers with a certificate.
const options = "--listen 127.0.0.1:0 --data data --ca old/ca.pem --cert old/node-1.pem --key old/node-1.key";
const node = spawn(program, `serve ${options}`.split(" "), { stdio: ["ignore", "pipe", "ignore"] });
try {
  const nodeUrl = /https:[^"]+/.exec(String(await once(node.stdout, "data")))![0];
  await assertRefused(clientOf(nodeUrl), /certificate required/);
  await assert.rejects(put(clientOf(nodeUrl.replace("https", "http"))), { executed: "no", message: /https/ });
} finally {
  node.kill("SIGKILL");
}
await once(node, "exit");
rmSync(directory, { recursive: true });
process.exit();
