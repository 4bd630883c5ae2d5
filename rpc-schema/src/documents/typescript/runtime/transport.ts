// Sending calls to the nodes.

/** The default of `retryMs` for a list of URLs. */
const RETRY_MS = 30_000;
/** The default of `attemptTimeoutMs` for a method without a timeout. */
const ATTEMPT_MS = 5_000;
/** The default of `resumeMs`. */
const RESUME_MS = 60_000;
/** A connection counts as broken when this many heartbeats are missing. */
const MISSED_HEARTBEATS_MAX = 3;
/** The greatest value of the header `Connect-Timeout-Ms`. */
const TIMEOUT_HEADER_MAX = 9_999_999_999;
/** In a response, the id of the node's cluster. In a request, the only cluster whose nodes may run it. */
const $CLUSTER_HEADER = "x-traitwire-cluster";

/** How calls are made. */
export interface ClientOptions {
  /** Headers of every call. A function is called before each attempt, so it can renew a token. */
  headers?: $HeaderList | (() => $HeaderList | Promise<$HeaderList>);
  /** Lets the header `Authorization` go to another machine without TLS, for a network that you trust. */
  insecure?: boolean;
  /** As for `fetch`: with `"include"`, a page sends its cookies to another origin. */
  credentials?: "omit" | "same-origin" | "include";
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
  /**
   * How long a broken stream tries to resume, in milliseconds: 60,000, or `Infinity`. The time in which the machine
   * sleeps or the browser is offline does not count.
   */
  resumeMs?: number;
}

/** How one call is made. */
export interface CallOptions {
  /** The time for the whole call in milliseconds, with all attempts and all items of a stream. The server is told. */
  timeoutMs?: number;
  /** Ends the wait. A call that has begun may still take effect. */
  signal?: AbortSignal;
  /** Headers of this call. */
  headers?: $HeaderList;
  /** Gets the headers of the reply, or of the response that fails the call. A stream calls it for each connection. */
  onHeaders?: (headers: Response["headers"]) => void;
  /** Says that a stream has lost its connection, or has failed to get one, and will try again. */
  onReconnect?: (error: RpcError) => void;
  /** Ignored. With it, a method fits where TanStack Query passes a context of its own as the second argument. */
  meta?: unknown;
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
  private readonly retryMs: number;
  /** The first cluster that has answered. Another one lacks what this one has done. */
  private clusterId: string | undefined;
  /** The places of the URLs that have redirected a request. */
  private readonly redirecting = new Set<number>();
  /** The places of those that have answered one. */
  private readonly answering = new Set<number>();
  /** The headers may have a token, and `console.log` does not show a field with `#`. */
  readonly #shared: $Shared;

  constructor(urls: string | readonly string[], options: ClientOptions = {}) {
    // A variable that is not set gives `undefined`, which then fails like any other bad URL.
    const isList = typeof urls === "object" && urls !== null;
    const list = (isList ? urls : [urls]).map((url) => String(url).replace(/\/+$/, ""));
    if (list.length === 0) throw new TypeError("the list of URLs is empty: name at least one node");
    this.#shared = { urls: list, options, budget: new $Budget(), node: 0 };
    this.retryMs = options.retryMs ?? (isList ? RETRY_MS : 0);
  }

  /** Calls `method`; `facts` are what its description says. */
  async call(method: string, args: unknown, facts: $Facts, options: CallOptions = {}): Promise<unknown> {
    const call = new $Call(method, facts, options, this.#shared);
    try {
      const body = await bodyOf(args, call);
      const defaultMs = this.retries ? Math.max(this.retryMs, facts.timeoutMs ?? 0) : (facts.timeoutMs ?? Infinity);
      if (options.timeoutMs === undefined) call.scope.expireIn(defaultMs);
      for (;;) {
        call.check();
        const node = call.node ?? this.#shared.node;
        const attempt = new $Scope(call.scope.signal);
        let response: Response | undefined;
        let reply: unknown;
        try {
          await call.loadHeaders(attempt);
          if (this.retries) call.ensureKey();
          // A call that cannot be repeated has one attempt that counts, which gets all of the method's time.
          const wholeMs = this.retries && options.timeoutMs === undefined ? facts.timeoutMs : undefined;
          const attemptMs = this.patienceMs(call, facts) ?? wholeMs ?? Infinity;
          attempt.expireIn(attemptMs);
          response = await this.post(call, node, attempt, body, timeoutHeader(Math.min(attemptMs, call.scope.leftMs)));
          reply = replyOf(call, response, await attempt.race(response.text()));
        } catch (cause) {
          const isReplayed = response?.headers?.get("Idempotent-Replayed") === "true";
          // This is the reply of the command itself, which settles all attempts.
          if (cause instanceof RpcError && response !== undefined && (isReplayed || $outcomes.has(cause))) {
            if (isReplayed) cause.replayed = true;
            call.noteAdmission();
            options.onHeaders?.(response.headers);
            throw cause;
          }
          const failure = this.failureOf(call, node, cause, attempt.isOver ? "deadline_exceeded" : "unavailable");
          if (failure.code === "deadline_exceeded") call.timeouts += 1;
          if (!options.signal?.aborted) this.leaveAfter(failure, node);
          const error = call.record(failure, node, response);
          const isRefusedByAll = call.noteHandshake(node, cause) === this.#shared.urls.length;
          if (isRefusedByAll || !this.retries || !call.allowRetry(error, attempt)) {
            if (response !== undefined) options.onHeaders?.(response.headers);
            throw error;
          }
          attempt.close();
          do await call.pause();
          while (!call.mayRetryNow());
          continue;
        } finally {
          attempt.close();
        }
        call.noteAdmission();
        options.onHeaders?.(response.headers);
        return reply;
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
    const call = new $Call(method, facts, options, this.#shared);
    const resumes = facts.resumes || (facts.live === true && this.retries);
    const outageMsMax = resumes ? (this.#shared.options.resumeMs ?? RESUME_MS) : this.retryMs;
    const silenceMs = MISSED_HEARTBEATS_MAX * facts.heartbeatMs;
    const headers: Record<string, string> = { Accept: "application/jsonl" };
    let hasItems = false;
    let hasConnected = false;
    // The planned waits since the stream last worked. A clock would also count the sleep of the machine.
    let outageMs = 0;
    try {
      const body = await bodyOf(args, call);
      for (;;) {
        call.check();
        const node = call.node ?? this.#shared.node;
        const attempt = new $Scope(call.scope.signal);
        let attemptMs = silenceMs;
        let response: Response | undefined;
        try {
          await call.loadHeaders(attempt);
          attemptMs = Math.min(this.patienceMs(call, facts) ?? Infinity, silenceMs);
          attempt.expireIn(attemptMs);
          if (!takeStreamPlace(this.#shared.urls[node] ?? "", attempt)) throw noStreamPlace(method);
          response = await this.post(call, node, attempt, body, { ...headers, ...timeoutHeader(call.scope.leftMs) });
          if (!response.ok || isPage(response)) {
            throw errorOf(method, response.status, await attempt.race(response.text()), call.unanswered);
          }
          hasConnected = true;
          call.noteConnection();
          options.onHeaders?.(response.headers);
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
          const failure = this.failureOf(call, node, cause, "unavailable");
          if (attempt.isOver) call.timeouts += 1;
          if (!options.signal?.aborted) this.leaveAfter(failure, node);
          if (call.failures === 0) outageMs = 0;
          // The machine may have slept during this attempt, so one alone does not end the stream.
          else if (!isOffline()) outageMs += Math.min(attempt.elapsedMs(), attemptMs, outageMsMax / 2);
          const error = call.record(failure, node, response);
          if (call.noteHandshake(node, cause) === this.#shared.urls.length) throw error;
          // The server has the deadline of the whole stream, so no other attempt could meet it.
          const isFinal = error.code === "deadline_exceeded" || (hasItems && !resumes);
          // Its token has expired, or the function could not fetch a new one. Only a server's refusal of that is final.
          const hasFunction = typeof this.#shared.options.headers === "function";
          const awaitsToken = hasFunction && hasConnected && error.code === "unauthenticated" && response?.ok !== false;
          if (isFinal || !(awaitsToken || call.allowRetry(error, attempt))) throw error;
          attempt.close();
          if (outageMs < outageMsMax) options.onReconnect?.(error);
          do {
            if (outageMs >= outageMsMax) throw error;
            const pauseMs = await call.pause();
            if (!isOffline()) outageMs += pauseMs;
          } while (!call.mayRetryNow());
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
    const ms = (this.#shared.options.attemptTimeoutMs ?? facts.timeoutMs ?? ATTEMPT_MS) * 2 ** call.timeouts;
    return this.retries && ms < call.repeatableMs ? ms : undefined;
  }

  private async post(
    call: $Call,
    node: number,
    attempt: $Scope,
    body: $Body,
    more: Record<string, string>,
  ): Promise<Response> {
    const { urls, options } = this.#shared;
    const url = urls[node] ?? "";
    // The caller's own `fetch` may know other kinds of URLs.
    const flaw = options.fetch === undefined ? flawOfUrl(url) : undefined;
    if (flaw !== undefined) {
      const message = `${JSON.stringify(withoutPassword(url))} is not a valid server URL: ${flaw}`;
      throw withRefusal(new RpcError(call.method, "invalid_argument", message, "no"), "final");
    }
    const headers: Record<string, string> = { ...call.headers(), "Content-Type": body.type, ...more };
    if (options.insecure !== true && headerOf(headers, "authorization") !== undefined && isCleartext(url)) {
      const remedy = "use https://, or `insecure: true` on a network that you trust";
      const message = `credentials are not sent to ${parsedUrl(url)?.host} without TLS: ${remedy}`;
      throw withRefusal(new RpcError(call.method, "failed_precondition", message, "no"), "final");
    }
    // A caller that names a cluster itself has chosen.
    const hasChosen = headerOf(headers, $CLUSTER_HEADER) !== undefined;
    // Only a server that has shown the header gets it, so that the CORS rules of others need not allow it.
    if (!hasChosen && this.clusterId !== undefined) headers[$CLUSTER_HEADER] = this.clusterId;
    const init: RequestInit = { method: "POST", headers, body: body.text, signal: attempt.signal };
    if (options.credentials !== undefined) init.credentials = options.credentials;
    const response = await attempt.race(this.send(call, node, init));
    this.answering.add(node);
    if (!hasChosen) this.checkCluster(call, url, response);
    return response;
  }

  /** Follows 307 and 308. After any other redirect, `fetch` would take the answer to a `GET` for the reply. */
  private async send(call: $Call, node: number, init: RequestInit): Promise<Response> {
    const send = this.#shared.options.fetch ?? ((url, init) => fetch(url, init));
    const url = `${this.#shared.urls[node]}/${call.method}`;
    // A browser hides the status of a redirect. There, only its target shows whether it leads to the method.
    if (pageUrl() === undefined && !this.redirecting.has(node)) {
      const response = await send(url, { ...init, redirect: "manual" });
      const mayKeepMethod = response.type === "opaqueredirect" || response.status === 307 || response.status === 308;
      if (!mayKeepMethod) return response;
      this.redirecting.add(node);
    }
    const response = await send(url, init);
    if (!response.redirected || parsedUrl(response.url)?.pathname.endsWith(`/${call.method}`)) return response;
    const message = `the call was redirected to ${response.url.replace(/\?.*/, "")}, which is not its method`;
    throw withRefusal(new RpcError(call.method, "failed_precondition", message, call.unanswered), "final");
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
    const host = withoutPassword(url).replace(/^\w+:\/\//, "");
    call.otherCluster =
      `${host} belongs to the cluster ${clusterId}, and the client has used the cluster ${this.clusterId}. ` +
      "If its data was replaced on purpose, restart the client";
    // A node refuses with this status, and its error says whether the call has run. Any other answer is to a request
    // that did not name the cluster, such as one of several first calls.
    if (response.status !== 503) {
      throw new RpcError(call.method, "failed_precondition", call.otherCluster, call.unanswered);
    }
  }

  /** What an attempt at `node` has thrown, with `code` unless it has one. */
  private failureOf(call: $Call, node: number, cause: unknown, code: Code): RpcError {
    if (cause instanceof RpcError) return cause;
    const executed = isUnconnected(cause) || isRefusedHandshake(cause) ? "no" : call.unanswered;
    const hint = cause instanceof TypeError ? hintForPage(this.#shared.urls[node] ?? "", this.answering.has(node)) : "";
    return withCause(new RpcError(call.method, code, withoutPassword(messageOf(cause)) + hint, executed), cause);
  }

  /** Moves on from `node` if another may do better, unless a concurrent call has done so. */
  private leaveAfter(failure: RpcError, node: number): void {
    const isOfNode = isTransient(failure) || $refusals.has(failure);
    if (isOfNode && this.#shared.node === node) this.#shared.node = (node + 1) % this.#shared.urls.length;
  }
}

function replyOf(call: $Call, response: Response, text: string): unknown {
  if (!response.ok) throw errorOf(call.method, response.status, text, call.unanswered);
  try {
    return parse(text);
  } catch (cause) {
    // Other text may be a reply that was cut short.
    if (!text.trim().startsWith("<")) throw cause;
    throw foreignError(call.method, response.status, text, call.unanswered);
  }
}

/** Whether a response is a web page, such as that of a login. */
function isPage(response: Response): boolean {
  return response.headers?.get("Content-Type")?.startsWith("text/html") === true;
}

function noStreamPlace(method: string): RpcError {
  const message =
    `this page has ${PAGE_STREAMS_MAX} streams at each URL, and by HTTP/1.1 one more would block all its calls: ` +
    "close one, or serve the page's calls by HTTPS with HTTP/2";
  return withRefusal(new RpcError(method, "resource_exhausted", message, "no"), "final");
}

function timeoutHeader(ms: number): Record<string, string> {
  if (ms === Infinity) return {};
  return { "Connect-Timeout-Ms": String(Math.min(Math.max(Math.ceil(ms), 0), TIMEOUT_HEADER_MAX)) };
}
