// The cases of `retries.json`, which the Python client passes too. `client_py/test_retries.py` describes their form.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { type CallOptions, RpcError } from "./documents/replicated.js";
import { type Answer, cut, error, lines, mock, proxy, reply, silent, sleep, story } from "./mock-nodes.js";

const refused: Answer = () => Promise.reject(new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } }));
const NAMED: Record<string, Answer> = { cut, refused, reply, silent };

function answer(script: any): Answer {
  if (typeof script === "string") return NAMED[script]!;
  if (script.cluster) {
    return async () => {
      const response = await answer(script.answer)();
      response.headers.set("x-traitwire-cluster", script.cluster.repeat(32));
      return response;
    };
  }
  if (script.proxy) return proxy(script.proxy, script.body, { "Retry-After": script.retryAfter ?? "" });
  if (script.lines) return lines(...script.lines);
  if (script.replyAfterMs) return () => sleep(script.replyAfterMs).then(reply);
  const headers = script.replayed ? { "Idempotent-Replayed": "true" } : {};
  return error(script.error, script.executed, script.message, headers, script.settled);
}

async function outcome(client: any, call: string, options: CallOptions): Promise<object> {
  const [service, method] = call.replace(".live", "Live").split(".") as [string, string];
  try {
    const result = client[service][method](1, options);
    if (result instanceof Promise) return { reply: await result };
    const items = [];
    for await (const item of result) items.push(item);
    return { reply: items };
  } catch (failure) {
    assert.ok(failure instanceof RpcError);
    return { replayed: false, ...JSON.parse(JSON.stringify(failure)), message: failure.message };
  }
}

const text = readFileSync(new URL("../retries.json", import.meta.url), "utf8");
const rules: Record<string, any[]> = JSON.parse(text, (_, value) => (value === "Infinity" ? Infinity : value));
for (const [rule, cases] of Object.entries(rules)) {
  await story(rule, async () => {
    for (const { call, answers, expect, key, ...options } of cases) {
      const client = mock(answers.map(answer));
      const result = await outcome(client, call, { ...options, idempotencyKey: key });
      const keys = client.header("Idempotency-Key").map((key, _, all) => (key === null ? null : all.indexOf(key)));
      const found: Record<string, unknown> = { ...result, keys, nodes: client.nodes(), elapsedMs: client.elapsed() };
      for (const [name, value] of Object.entries(expect)) {
        assert.deepEqual(found[name] ?? client.header(name), value, `${name} after ${JSON.stringify(answers)}`);
      }
    }
  });
}
