// Streams of the generated client, in both directions, when nodes or the caller's own items fail.

import assert from "node:assert/strict";

import { cut, error, lines, mock, reply, silent, sleep, story } from "./mock-nodes.js";

const END = { end: {} };
const item = (item: number) => ({ id: String(item), item });

async function all<T>(stream: AsyncIterable<T>): Promise<T[]> {
  const items = [];
  for await (const item of stream) items.push(item);
  return items;
}

await story("a quiet stream survives breaks far apart, but not an outage without end", async () => {
  const quiet = lines(...Array.from({ length: 20 }, () => [5_000, {}]).flat());
  assert.deepEqual(await all(mock([cut, quiet, lines(item(1), END)], {}, "a").counter.events(0)), [1]);
  const { counter, elapsed } = mock([lines({ id: "0" })]);
  await assert.rejects(all(counter.events(0)), { code: "unavailable" });
  assert.ok(elapsed() >= 60_000 && elapsed() <= 61_000);
});

await story("a single URL does not retry a stream without positions", async () => {
  await assert.rejects(all(mock([cut, lines(END)], {}, "a").mail.list(0)), { code: "unavailable" });
});

await story("a stream keeps its timeout", async () => {
  for (const answer of [cut, silent, lines(item(1), Infinity)]) {
    const { counter, elapsed, header } = mock([answer], {}, "a");
    await assert.rejects(all(counter.events(0, { timeoutMs: 500 })), { code: "deadline_exceeded" });
    assert.deepEqual([elapsed(), header("Connect-Timeout-Ms")[0]], [500, "500"]);
  }
});

await story("a slow reader is not a silent node, and may leave", async () => {
  const { counter, nodes } = mock([lines(item(1), item(2), Infinity)]);
  for await (const number of counter.events(0, { timeoutMs: 200_000 })) {
    if (number === 2) break;
    await sleep(100_000);
  }
  assert.equal(nodes(), "a");
});

await story("one stream feeds another, and a retry has all items", async () => {
  const { mail, sent } = mock([lines(item(1), item(2), END), error("unavailable", "no"), reply]);
  assert.equal(await mail.sum(mail.list(0)), 7);
  assert.deepEqual(sent.map(({ body }) => body), ["0", "1\n2\n", "1\n2\n"]);
});

await story("nothing is sent if the caller's generator throws or hangs", async () => {
  const [{ mail, nodes }, mine] = [mock([reply]), new RangeError("mine")];
  function* throwing() {
    yield 1;
    throw mine;
  }
  async function* after(ms: number) {
    await sleep(ms);
    yield* throwing();
  }
  for (const items of [throwing(), after(1)]) await assert.rejects(mail.sum(items), (error) => error === mine);
  await assert.rejects(mail.sum(after(Infinity), { timeoutMs: 9 }), { code: "deadline_exceeded", executed: "no" });
  assert.equal(nodes(), "");
});
