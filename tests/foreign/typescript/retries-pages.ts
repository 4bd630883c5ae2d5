// What a web page asks of the generated client: tokens that expire, sleep, signals, and values that JSON lacks.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";

import { Client, parse, stringify } from "./documents/replicated.js";
import { type Answer, cut, error, lines, mock, proxy, reply, silent, sleep, story, suspend } from "./mock-nodes.js";

const END = { end: {} };

async function all<T>(stream: AsyncIterable<T>): Promise<T[]> {
  const items = [];
  for await (const item of stream) items.push(item);
  return items;
}

await story("a value that JSON would change is not sent", async () => {
  const { counter, nodes } = mock([reply]);
  const cycle: unknown[] = [];
  cycle.push(cycle);
  for (const value of [NaN, { lease: Infinity }, [new Map([[1, 2]])], new Set([1]), new Date(NaN), cycle]) {
    await assert.rejects(counter.add(value as never), { code: "invalid_argument", executed: "no" });
  }
  await assert.rejects(counter.add({ version: NaN } as never), /`version` is NaN/);
  assert.equal(nodes(), "");
  const harmless = { at: new Date(0), none: undefined, list: [undefined] };
  assert.equal(stringify(harmless), JSON.stringify(harmless));
});

await story("a long string beside a wide integer is read", async () => {
  const text = `\\"${"x".repeat(9 << 20)}`;
  assert.deepEqual(parse(`[${JSON.stringify(text)},9007199254740993]`), [text, 9007199254740993n]);
  assert.throws(() => parse(`[9007199254740993,"open\\`), SyntaxError);
});

await story("a URL that cannot work fails at once, and shows no password", async () => {
  const slips = ["127.0.0.1:7101", "localhost:7101", undefined, "htp://127.0.0.1:1", "http://127.0.0.1:1/#/"];
  for (const url of [...slips, "http://bob:secret@127.0.0.1:1", "bob:secret@a:1", "http://bob:a secret@127.0.0.1:1"]) {
    const failure = await new Client([url as string]).counter.add(1).catch((failure) => failure);
    assert.deepEqual([failure.code, failure.executed], ["invalid_argument", "no"], url);
    assert.doesNotMatch(failure.message, /secret/);
  }
});

await story("a token goes to another machine in clear only with `insecure`", async () => {
  const headers = { authorization: "Bearer sesame" };
  const refusal = { code: "failed_precondition", executed: "no", message: /`insecure: true`/ };
  const exposed = ["http://kv.example", "HTTP://10.0.0.1", "http://127.0.0.1.example", "http://localhost@kv.example"];
  for (const url of exposed) {
    const ofClient = mock([reply], { headers: () => headers }, [url]);
    await assert.rejects(ofClient.counter.add(1), refusal, url);
    await assert.rejects(all(ofClient.counter.events(0)), refusal, url);
    const ofCall = mock([reply], {}, url);
    await assert.rejects(ofCall.counter.add(1, { headers }), refusal, url);
    assert.deepEqual([ofClient.sent, ofCall.sent], [[], []]);
    assert.equal(await ofCall.counter.add(1), 7);
    assert.equal(await mock([reply], { headers, insecure: true }, url).counter.add(1), 7);
  }
  const local = ["http://localhost:1", "http://127.9.9.9", "http://[::1]:1", "http://[::ffff:127.0.0.1]"];
  for (const url of ["https://kv.example", ...local]) {
    assert.equal(await mock([reply], { headers }, url).counter.add(1), 7);
  }
});

await story("each attempt asks for its headers, and keeps its key", async () => {
  let count = 0;
  const headers = async () => new Headers({ Authorization: `t${++count}`, "Idempotency-Key": `k${count}` });
  const { counter, header } = mock([cut, reply], { headers });
  const { add } = counter;
  assert.equal(await add(1), 7);
  assert.deepEqual([header("Authorization"), header("Idempotency-Key")], [["t1", "t2"], ["k1", "k1"]]);

  const cause = new Error("signed out");
  const failing = mock([reply], { headers: () => Promise.reject(cause) });
  await assert.rejects(failing.counter.add(1), { code: "unauthenticated", executed: "no", cause });
});

await story("a stream renews its token, and ends if the new one is refused", async () => {
  const expired = lines({ id: "1", item: 1 }, { end: { error: { code: "unauthenticated" } } });
  const headers = () => ({});
  assert.deepEqual(await all(mock([expired, lines({ item: 2 }, END)], { headers }).counter.events(0)), [1, 2]);
  const refused = mock([expired, error("unauthenticated", "no")], { headers });
  await assert.rejects(all(refused.counter.events(0)), { code: "unauthenticated" });
  assert.equal(refused.sent.length, 2);
});

await story("a stream outlives a sleep, and says when it reconnects", async () => {
  const asleep: Answer = () => {
    suspend(3_600_000);
    return cut();
  };
  const { counter } = mock([lines({ id: "1", item: 1 }), cut, asleep, cut, lines({ item: 2 }, END)]);
  const notices: string[] = [];
  const options = { onReconnect: () => notices.push("lost"), onHeaders: () => notices.push("back") };
  assert.deepEqual(await all(counter.events(0, options)), [1, 2]);
  assert.deepEqual(notices, ["back", "lost", "lost", "lost", "lost", "back"]);
});

await story("an abort has its reason, and many calls share one listener", async () => {
  const { counter } = mock([silent]);
  for (const [name, code] of [["AbortError", "canceled"], ["TimeoutError", "deadline_exceeded"]]) {
    const controller = new AbortController();
    const cause = new DOMException("", name);
    const calls = Array.from({ length: 20 }, () => counter.add(1, { signal: controller.signal }));
    assert.equal(getEventListeners(controller.signal, "abort").length, 1);
    controller.abort(cause);
    await Promise.all(calls.map((call) => assert.rejects(call, { code, cause })));
  }
});

await story("only 307 and 308 are followed", async () => {
  assert.equal(await mock([proxy(307), reply], {}, "a").counter.add(1), 7);
  await assert.rejects(mock([proxy(302), reply], {}, "a").counter.add(1), { code: "failed_precondition" });
});

await story("after an outage behind a proxy, all waiting calls return", async () => {
  let isDown = true;
  const { counter, sent, elapsed } = mock([() => (isDown ? proxy(503)() : reply())]);
  const calls = Promise.all(Array.from({ length: 200 }, () => counter.add(1)));
  await sleep(10_000);
  assert.ok(sent.length <= 200 + 5 + 5, String(sent.length));
  isDown = false;
  await calls;
  assert.ok(elapsed() <= 14_000, String(elapsed()));
});

await story("after a short outage behind a slow proxy, all waiting calls return at once", async () => {
  let isDown = true;
  const { counter, elapsed } = mock([() => sleep(50).then(isDown ? proxy(503) : reply)]);
  const calls = Promise.all(Array.from({ length: 256 }, () => counter.add(1)));
  await sleep(1_000);
  isDown = false;
  await calls;
  assert.ok(elapsed() <= 2_500, String(elapsed()));
});
