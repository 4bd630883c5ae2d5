// When the generated client makes keys, retries and changes nodes.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";

import { cut, error, mock, proxy, reply, silent, sleep, story } from "./mock-nodes.js";

const KEY = "Idempotency-Key";
const LIFETIME = "Idempotency-Lifetime";
const noKeys = error("failed_precondition", "no", "idempotency keys are not available: upgrade");

await story("a command keeps its key from node to node, and the next one stays at the node that works", async () => {
  const proxies = [proxy(502), proxy(503, '{"code":"Busy"}'), proxy(504)];
  for (const failure of [cut, silent, ...proxies, error("unavailable", "unknown")]) {
    const { counter, nodes, header } = mock([failure, failure, reply]);
    assert.deepEqual([await counter.add(1), await counter.add(1), nodes()], [7, 7, "abcc"]);
    assert.deepEqual(header(KEY).map((key) => key === header(KEY)[0]), [true, true, true, false]);
    assert.deepEqual(header(LIFETIME), ["300", "300", "300", "300"]);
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

await story("the caller's key has the full lifetime", async () => {
  const { counter, header } = mock([cut, reply]);
  await counter.add(1, { headers: { "idempotency-key": "mine" } });
  await counter.add(1, { idempotencyKey: "€", headers: { "idempotency-key": "mine" } });
  await assert.rejects(counter.add(1, { idempotencyKey: "a\nb" }), { code: "invalid_argument", executed: "no" });
  assert.deepEqual([header(KEY), header(LIFETIME)], [["mine", "mine", "\xe2\x82\xac"], [null, null, null]]);
});

await story("without a key that counts, only harmless calls are repeated", async () => {
  for (const failure of [cut, silent, proxy(502), proxy(503), error("unavailable", "unknown")]) {
    const { mail, nodes } = mock([error("unavailable", "no"), failure, reply]);
    await assert.rejects(mail.send(1, { idempotencyKey: "ignored" }), { executed: "unknown" });
    assert.deepEqual([await mail.send(1), nodes()], [7, "abc"]);
  }
  const { mail, counter, header } = mock([cut, reply, silent, reply]);
  assert.deepEqual([await mail.mark(1), await counter.get(1), header(KEY)], [7, 7, [null, null, null, null]]);
});

await story("`executed` covers all attempts, and a replay settles them", async () => {
  const denied = error("permission_denied", "no");
  await assert.rejects(mock([cut, denied]).counter.add(1), { code: "permission_denied", executed: "unknown" });
  await assert.rejects(mock([error("unavailable", "no"), denied]).counter.add(1), { executed: "no" });
  const replay = error("unavailable", "no", "sold out", { "Idempotent-Replayed": "true" });
  await assert.rejects(mock([cut, replay, reply]).counter.add(1), { message: "sold out", executed: "no" });
  const busy = error("resource_exhausted", "no");
  await assert.rejects(mock([busy, reply]).counter.add(1), { code: "resource_exhausted" });
  assert.equal(await mock([cut, busy, reply]).counter.add(1), 7);
});

await story("only an automatic key that cannot have run is dropped", async () => {
  const { counter, header } = mock([noKeys, reply]);
  assert.deepEqual([await counter.add(1), header(KEY)[1], header(LIFETIME)[1]], [7, null, null]);
  await assert.rejects(mock([noKeys, cut, reply]).counter.add(1), { code: "unavailable", executed: "unknown" });
  await assert.rejects(mock([cut, noKeys, reply]).counter.add(1), { code: "failed_precondition", executed: "unknown" });
  await assert.rejects(mock([noKeys, reply]).counter.add(1, { idempotencyKey: "mine" }), { executed: "no" });
});

await story("retries back off, and stop at the deadline", async () => {
  const { counter, sent, elapsed } = mock([error("unavailable", "no", "no leader")]);
  await assert.rejects(counter.add(1), { code: "deadline_exceeded", executed: "no", message: /no leader/ });
  const pauses = sent.slice(7).map(({ at }, index) => at - sent[index + 6]!.at);
  assert.ok(pauses.every((ms) => ms >= 500 && ms <= 1_000) && new Set(pauses).size > 1, String(pauses));
  await assert.rejects(counter.add(1, { timeoutMs: 700 }), { code: "deadline_exceeded" });
  assert.equal(elapsed(), 30_700);
});

await story("retries stop long before the key expires", async () => {
  for (const [headers, ms] of [[{}, 300_000], [{ [LIFETIME]: "4" }, 2_000]] as const) {
    const { counter, elapsed } = mock([cut]);
    await assert.rejects(counter.add(1, { timeoutMs: Infinity, headers }), { executed: "unknown" });
    assert.equal(elapsed(), ms);
  }
});

await story("a slow call gets more time, and all of it if it cannot be repeated", async () => {
  const { counter, mail, header } = mock([() => sleep(7_000).then(reply)]);
  assert.deepEqual([await counter.add(1), await mail.send(1)], [7, 7]);
  assert.deepEqual(header("Connect-Timeout-Ms"), ["2000", "4000", "8000", "30000"]);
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
