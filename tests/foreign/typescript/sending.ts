// The served client sends streams to `tests/runtime/examples/interop.rs`.

import assert from "node:assert/strict";

import { Client, RpcError, type Wishes } from "./interop-client.js";

const service = new Client(process.argv[2]!).testService;

function* carriers(...texts: string[]) {
  for (const text of texts) yield { payload: { body: btoa(text) } };
}
assert.equal(await service.streamingInputCall(carriers("one", "line\nbreak")), 13);
assert.equal(await service.streamingInputCall([]), 0);
assert.equal(await service.streamingInputCall(service.fullDuplexCall([{ sizes: [[3], [2]] }])), 5);

const sizes: number[] = [];
const wishes: Wishes[] = [{ sizes: [[3], [1]] }, { sizes: [[4]] }, { sizes: [[1]], status: { code: 2, message: "no more" } }];
await assert.rejects(
  async () => {
    for await (const reply of service.fullDuplexCall(wishes)) sizes.push(atob(reply.payload.body).length);
  },
  (error) => error instanceof RpcError && error.message.includes("no more"),
);
assert.deepEqual(sizes, [3, 1, 4]);
