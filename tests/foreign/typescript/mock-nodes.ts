// Scripted nodes behind the `fetch` of a generated client, and a clock that jumps whenever everything waits.

import assert from "node:assert/strict";

import { Client, type ClientOptions } from "./documents/replicated.js";

export interface Sent {
  node: string;
  at: number;
  headers: Headers;
  body: unknown;
}

export type Answer = () => Response | Promise<Response>;

export const reply: Answer = () => new Response("7");
export const silent: Answer = () => new Promise(() => {});
export const cut: Answer = () => Promise.reject(new TypeError("Failed to fetch"));

export function proxy(status: number, body = "<html>", headers: Record<string, string> = {}): Answer {
  return () => new Response(body, { status, headers });
}

export function error(code: string, executed: string, message = "", headers = {}, settled = false): Answer {
  const status = code === "unavailable" ? 503 : 400;
  return () => Response.json({ code, message, details: [{ executed, settled }] }, { status, headers });
}

/** A stream of these lines, after which the connection closes. A number is a pause in milliseconds. */
export function lines(...script: (object | number)[]): Answer {
  const start = async (stream: ReadableStreamDefaultController) => {
    for (const line of script) {
      if (typeof line === "number") await sleep(line);
      else stream.enqueue(new TextEncoder().encode(`${JSON.stringify(line)}\n`));
    }
    stream.close();
  };
  return () => new Response(new ReadableStream({ start }));
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => ms < Infinity && setTimeout(resolve, ms));
}

/** A client whose requests get `answers` in order, and then the last one again. */
export function mock(answers: Answer[], options: ClientOptions = {}, urls: string | string[] = ["a", "b/", "c"]) {
  const sent: Sent[] = [];
  const began = now;
  const fetch = async (url: string, init: RequestInit) => {
    const node = url.slice(0, url.lastIndexOf("/"));
    sent.push({ node, at: now - began, headers: new Headers(init.headers), body: init.body });
    return answers[Math.min(sent.length, answers.length) - 1]!();
  };
  return {
    ...new Client(urls, { ...options, fetch }),
    sent,
    nodes: () => sent.map(({ node }) => node).join(""),
    header: (name: string) => sent.map(({ headers }) => headers.get(name)),
    elapsed: () => now - began,
  };
}

/** More timers than any story needs. */
const TIMERS_MAX = 100_000;
const timers = new Set<{ at: number; run: () => void }>();
let now = 0;

Date.now = performance.now = () => now;
Object.assign(globalThis, {
  setTimeout(run: () => void, ms: number) {
    const timer = { at: now + Math.ceil(ms), run };
    timers.add(timer);
    return timer;
  },
  clearTimeout: timers.delete.bind(timers),
});

/** The machine sleeps: the clock goes on, and no timer runs. */
export function suspend(ms: number): void {
  now += ms;
}

/** Runs `test` on the clock. It fails if it hangs, or leaves a timer that would keep a process alive. */
export async function story(name: string, test: () => Promise<void>): Promise<void> {
  console.log(name);
  let isDone = false;
  void test().then(() => (isDone = true));
  for (let count = 0; ; count += 1) {
    await new Promise(setImmediate);
    if (isDone) return assert.equal(timers.size, 0, "a timer is left");
    const [next] = [...timers].sort((one, other) => one.at - other.at);
    assert.ok(next !== undefined && count < TIMERS_MAX, "it hangs");
    timers.delete(next);
    now = Math.max(now, next.at);
    next.run();
  }
}
