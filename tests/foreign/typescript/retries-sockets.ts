// The generated client tells a refused connection from a broken one by the errors of Node's own `fetch`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";

import { Client } from "./documents/replicated.js";

async function node(listener: RequestListener) {
  const server = createServer(listener).listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  return { server, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
}

const breaking = await node((request) => request.socket.destroy());
const halfway = await node((request, response) => response.write("1", () => request.socket.destroy()));
const silent = await node(() => {});
const working = await node((_, response) => response.end("7"));
const stopped = await node(() => {});
await once(stopped.server.close(), "close");

assert.equal(await new Client([stopped.url, working.url]).mail.send(1), 7);
for (const { url } of [breaking, halfway]) {
  await assert.rejects(new Client([url, working.url]).mail.send(1), { code: "unavailable", executed: "unknown" });
}
const urls = [breaking, halfway, silent, working].map(({ url }) => url);
assert.equal(await new Client(urls, { attemptTimeoutMs: 100 }).counter.add(1), 7);
process.exit();
