// Sending calls to the nodes.

/** The default of `retryMs` for a list of URLs. */
const RETRY_MS = 30_000;
/** The default of `attemptTimeoutMs` for a method without a timeout. */
const ATTEMPT_MS = 5_000;
/** How long a stream tries to resume after its connection has broken. */
const RESUME_MS = 60_000;
/** A connection counts as broken when this many heartbeats are missing. */
const MISSED_HEARTBEATS_MAX = 3;
/** The greatest value of the header `Connect-Timeout-Ms`. */
const TIMEOUT_HEADER_MAX = 9_999_999_999;
/** In a response, the id of the node's cluster. In a request, the only cluster whose nodes may run it. */
const $CLUSTER_HEADER = "x-traitwire-cluster";

/** How calls are made. */
export interface ClientOptions {
  /** Headers of every call. */
  headers?: Record<string, string>;
  /** What makes the requests, in place of the global `fetch`. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
  /**
   * How long a call without `timeoutMs` is retried, in milliseconds: 30,000 for a list of URLs, and 0 for a string.
   * With 0, a call is one request and gets no automatic idempotency key.
   */
  retryMs?: number;
  /**
   * How long a call that is safe to repeat waits for one node, in milliseconds: the method's timeout, or 5,000. It
   * doubles each time it runs out, so that a slow call can finish.
   */
  attemptTimeoutMs?: number;
}

/** How one call is made. */
export interface CallOptions {
  /** The time for the whole call in milliseconds, with all attempts and all items of a stream. The server is told. */
  timeoutMs?: number;
  /** Ends the wait. A call that has begun may still take effect. */
  signal?: AbortSignal;
  /** Headers of this call. */
  headers?: Record<string, string>;
  /**
   * For a command of a replicated service, 1 to 255 bytes. Calls with the same key run the command once and get the
   * same reply, also from another process. Other methods ignore it.
   */
  idempotencyKey?: string;
}

interface $StreamFacts extends $Facts {
  resumes: boolean;
  heartbeatMs: number;
  /** Whether it is a live query, which starts with the current result each time. */
  live?: boolean;
}

/** Calls methods by their names on the wire. It stays with one node until that fails. */
export class Transport {
  private readonly urls: readonly string[];
  private readonly retryMs: number;
  private node = 0;
  /** The first cluster that has answered. Another one lacks what this one has done. */
  private clusterId: string | undefined;
  /** Its headers may have a token, and `console.log` does not show a field with `#`. */
  readonly #options: ClientOptions;

  constructor(urls: string | readonly string[], options: ClientOptions = {}) {
    this.#options = options;
    this.urls = (typeof urls === "string" ? [urls] : urls).map((url) => url.replace(/\/+$/, ""));
    if (this.urls.length === 0) throw new TypeError("the list of URLs is empty: name at least one node");
    this.retryMs = options.retryMs ?? (typeof urls === "string" ? 0 : RETRY_MS);
  }

  /** Calls `method`; `facts` are what its description says. */
  async call(method: string, args: unknown, facts: $Facts, options: CallOptions = {}): Promise<unknown> {
    const call = new $Call(method, facts, options, this.#options);
    try {
      const body = await bodyOf(args, call);
      const defaultMs = this.retries ? Math.max(this.retryMs, facts.timeoutMs ?? 0) : (facts.timeoutMs ?? Infinity);
      if (options.timeoutMs === undefined) call.scope.expireIn(defaultMs);
      if (this.retries) call.ensureKey();
      for (; ; await call.backOff()) {
        call.check();
        const [node, attempt] = [this.node, new $Scope(call.scope.signal)];
        // A call that cannot be repeated has one attempt that counts, which gets all of the method's time.
        const wholeMs = this.retries && options.timeoutMs === undefined ? facts.timeoutMs : undefined;
        const attemptMs = this.patienceMs(call, facts) ?? wholeMs ?? Infinity;
        attempt.expireIn(attemptMs);
        let response: Response | undefined;
        try {
          response = await this.post(call, attempt, body, timeoutHeader(Math.min(attemptMs, call.scope.leftMs)));
          const text = await attempt.race(response.text());
          if (response.ok) return parse(text);
          throw errorOf(method, response.status, text, call.unanswered);
        } catch (cause) {
          // This is the reply of the command itself, which settles all attempts.
          if (cause instanceof RpcError && response?.headers?.get("Idempotent-Replayed") === "true") {
            cause.replayed = true;
            throw cause;
          }
          const failure = this.failureOf(call, cause, attempt.isOver ? "deadline_exceeded" : "unavailable");
          if (failure.code === "deadline_exceeded") call.timeouts += 1;
          if (isTransient(failure) && !options.signal?.aborted) this.leave(node);
          const error = call.record(failure);
          if (call.noteHandshake(node, cause) === this.urls.length) throw error;
          if (!this.retries || !(call.dropKey(error) || call.allowRetry(error, attempt))) throw error;
        } finally {
          attempt.close();
        }
      }
    } finally {
      call.scope.close();
    }
  }

  /**
   * Calls `method`, whose reply is a stream. If the connection breaks and `resumes` is set, the stream continues after
   * the last item, at the next node. Leaving the loop over the items closes the stream.
   */
  async *stream(
    method: string,
    args: unknown,
    facts: $StreamFacts,
    options: CallOptions = {},
  ): AsyncGenerator<unknown, void, undefined> {
    const call = new $Call(method, facts, options, this.#options);
    const resumes = facts.resumes || (facts.live === true && this.retries);
    const silenceMs = MISSED_HEARTBEATS_MAX * facts.heartbeatMs;
    const headers: Record<string, string> = { Accept: "application/jsonl" };
    let hasItems = false;
    let brokenMs = stopwatch();
    try {
      const body = await bodyOf(args, call);
      for (; ; await call.backOff()) {
        call.check();
        const [node, attempt] = [this.node, new $Scope(call.scope.signal)];
        attempt.expireIn(Math.min(this.patienceMs(call, facts) ?? Infinity, silenceMs));
        try {
          const response = await this.post(call, attempt, body, { ...headers, ...timeoutHeader(call.scope.leftMs) });
          if (!response.ok) {
            throw errorOf(method, response.status, await attempt.race(response.text()), call.unanswered);
          }
          for await (const line of linesOf(response, attempt, silenceMs)) {
            if (line.end?.error !== undefined) throw errorOf(method, 200, stringify(line.end.error), call.unanswered);
            if (line.end !== undefined) return;
            if (call.scope.isOver) break;
            if (line.id !== undefined) headers["Last-Event-ID"] = line.id;
            // A quiet stream has recovered too, once its connection lasts.
            if ("item" in line || attempt.elapsedMs() >= facts.heartbeatMs) call.failures = call.timeouts = 0;
            hasItems ||= "item" in line;
            if ("item" in line) yield line.item;
          }
          throw new Error("the connection has ended before the stream");
        } catch (cause) {
          const failure = this.failureOf(call, cause, "unavailable");
          if (attempt.isOver) call.timeouts += 1;
          if (isTransient(failure) && !options.signal?.aborted) this.leave(node);
          if (call.failures === 0) brokenMs = stopwatch();
          const error = call.record(failure);
          if (call.noteHandshake(node, cause) === this.urls.length) throw error;
          // The server has the deadline of the whole stream, so no other attempt could meet it.
          const isFinal = error.code === "deadline_exceeded" || (hasItems && !resumes);
          const hasTime = brokenMs() < (resumes ? RESUME_MS : this.retryMs);
          if (isFinal || !hasTime || !call.allowRetry(error, attempt)) throw error;
        } finally {
          attempt.close();
        }
      }
    } finally {
      call.scope.close();
    }
  }

  private get retries(): boolean {
    return this.retryMs > 0;
  }

  /** How long to wait for a silent node, if the call can go to another one afterwards. */
  private patienceMs(call: $Call, facts: $Facts): number | undefined {
    const ms = (this.#options.attemptTimeoutMs ?? facts.timeoutMs ?? ATTEMPT_MS) * 2 ** call.timeouts;
    return this.retries && ms < call.repeatableMs ? ms : undefined;
  }

  private async post(call: $Call, attempt: $Scope, body: $Body, more: Record<string, string>): Promise<Response> {
    const send = this.#options.fetch ?? ((url, init) => fetch(url, init));
    const headers: Record<string, string> = { ...call.headers(), "Content-Type": body.type, ...more };
    // A caller that names a cluster itself has chosen.
    const hasChosen = Object.keys(headers).some((name) => name.toLowerCase() === $CLUSTER_HEADER);
    // Only a server that has shown the header gets it, so that the CORS rules of others need not allow it.
    if (!hasChosen && this.clusterId !== undefined) headers[$CLUSTER_HEADER] = this.clusterId;
    const node = this.urls[this.node];
    const init = { method: "POST", headers, body: body.text, signal: attempt.signal };
    const response = await attempt.race(send(`${node}/${call.method}`, init));
    if (!hasChosen) this.checkCluster(call, `${node}`, response);
    return response;
  }

  /** Learns the cluster from the first response that names one. Throws if another has taken the call. */
  private checkCluster(call: $Call, url: string, response: Response): void {
    const clusterId = response.headers?.get($CLUSTER_HEADER) ?? "";
    // A server that is no node names no cluster.
    if (!/^[0-9a-f]{32}$/.test(clusterId)) return;
    this.clusterId ??= clusterId;
    if (clusterId === this.clusterId) {
      call.otherCluster = undefined;
      return;
    }
    // A URL may have a password.
    const host = url.replace(/^.*@|^\w+:\/\//, "");
    call.otherCluster =
      `${host} belongs to the cluster ${clusterId}, and the client has used the cluster ${this.clusterId}. ` +
      "If its data was replaced on purpose, restart the client";
    // A node refuses with this status, and its error says whether the call has run. Any other answer is to a request
    // that did not name the cluster, such as one of several first calls.
    if (response.status !== 503) {
      throw new RpcError(call.method, "failed_precondition", call.otherCluster, call.unanswered);
    }
  }

  /** What an attempt has thrown, with `code` unless it has one. */
  private failureOf(call: $Call, cause: unknown, code: Code): RpcError {
    if (cause instanceof RpcError) return cause;
    const executed = isUnconnected(cause) || isRefusedHandshake(cause) ? "no" : call.unanswered;
    return withCause(new RpcError(call.method, code, messageOf(cause), executed), cause);
  }

  /** Moves on from `node`, unless a concurrent call has done so. */
  private leave(node: number): void {
    if (this.node === node) this.node = (node + 1) % this.urls.length;
  }
}

function timeoutHeader(ms: number): Record<string, string> {
  if (ms === Infinity) return {};
  return { "Connect-Timeout-Ms": String(Math.min(Math.max(Math.ceil(ms), 0), TIMEOUT_HEADER_MAX)) };
}
