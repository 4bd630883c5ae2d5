// Retries of the generated client that `retries.json` cannot describe: several calls, signals, and a single URL.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";

import { cut, error, mock, proxy, reply, silent, story } from "./mock-nodes.js";

const KEY = "Idempotency-Key";

await story("the next call has a new key, and stays away from the node that has failed", async () => {
  for (const failure of [cut, silent, proxy(502), proxy(503), proxy(504), error("unavailable", "unknown")]) {
    const { counter, mail, nodes, header } = mock([failure, reply, reply, failure, reply]);
    assert.deepEqual([await counter.add(1), await counter.add(1), new Set(header(KEY)).size], [7, 7, 2]);
    await assert.rejects(mail.send(1, { idempotencyKey: "ignored" }), { executed: "unknown" });
    assert.deepEqual([await mail.send(1), nodes()], [7, "abbbc"]);
  }
});

await story("a single URL makes one request without a key, unless it has `retryMs`", async () => {
  const { counter, header, elapsed } = mock([cut, silent], {}, "a");
  await assert.rejects(counter.add(1), { code: "unavailable", executed: "unknown" });
  await assert.rejects(counter.add(1), { code: "deadline_exceeded", message: "no answer within 2000 ms" });
  assert.deepEqual([header(KEY), elapsed()], [[null, null], 2_000]);
  assert.equal(await mock([cut, reply], { retryMs: 500 }, "a").counter.add(1), 7);
  assert.throws(() => mock([], {}, []), /empty/);
});

await story("concurrent failures move on by one node", async () => {
  const { counter, nodes } = mock([cut, cut, cut, reply]);
  await Promise.all([1, 2, 3].map((by) => counter.add(by)));
  assert.equal(nodes(), "aaabbb");
});

await story("retries back off, and stop at the deadline", async () => {
  const { counter, sent, elapsed } = mock([error("unavailable", "no", "no leader")]);
  await assert.rejects(counter.add(1), { code: "deadline_exceeded", executed: "no", message: /no leader/ });
  const pauses = sent.slice(7).map(({ at }, index) => at - sent[index + 6]!.at);
  assert.ok(pauses.every((ms) => ms >= 500 && ms <= 1_000) && new Set(pauses).size > 1, String(pauses));
  await assert.rejects(counter.add(1, { timeoutMs: 700 }), { code: "deadline_exceeded" });
  assert.equal(elapsed(), 30_700);
});

await story("a signal ends an attempt and a pause", async () => {
  for (const failure of [silent, cut]) {
    const [{ counter, nodes, elapsed }, controller] = [mock([reply, failure]), new AbortController()];
    const { signal } = controller;
    await counter.add(1, { signal });
    assert.equal(getEventListeners(signal, "abort").length, 0);
    setTimeout(() => controller.abort(), 5);
    await assert.rejects(counter.add(1, { signal }), { code: "canceled", executed: "unknown" });
    await assert.rejects(counter.add(1, { signal }), { code: "canceled", executed: "no" });
    assert.deepEqual([nodes(), elapsed()], ["aa", 5]);
  }
});

await story("keys need no secure context", async () => {
  for (const value of [{ getRandomValues: crypto.getRandomValues.bind(crypto) }, undefined]) {
    Object.defineProperty(globalThis, "crypto", { value, configurable: true });
    const { counter, header } = mock([reply]);
    await Promise.all([counter.add(1), counter.add(1)]);
    assert.match([...new Set(header(KEY))].join(""), /^[0-9a-f]{64}$/);
  }
});
