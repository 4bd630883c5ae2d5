// One call across its attempts: its key, its deadline, and whether, where and when it may be sent again.

/** The pause before a retry is random, from half its bound to the bound, which doubles from one value to the other. */
const BACKOFF_MS_MIN = 25;
const BACKOFF_MS_MAX = 1_000;
/** Part of the lifetime of an automatic key, for copies that a proxy or a stalled node delivers late. */
const KEY_MARGIN_MS = 240_000;
/** How long the caller's function may take to return the headers. */
const HEADERS_MS_MAX = 30_000;

/** What the description of a method says. */
interface $Facts {
  readOnly: boolean;
  idempotent?: boolean;
  timeoutMs?: number;
  /** How long idempotency keys are kept. Only commands of replicated services have it. */
  keepKeysMs?: number;
}

/** What the calls of a client have in common. */
interface $Shared {
  readonly urls: readonly string[];
  readonly options: ClientOptions;
  readonly budget: $Budget;
  /** The place of the URL that they stay with until it fails. */
  node: number;
}

class $Call {
  readonly method: string;
  readonly scope: $Scope;
  /** The outcome of a request that has no answer. */
  readonly unanswered: Executed;
  /** The failures since the last progress. */
  failures = 0;
  /** The attempts since then that have run out of time. */
  timeouts = 0;
  /** Says where another cluster has answered, until the client's own does. Dead nodes must not hide that cause. */
  otherCluster: string | undefined;
  private readonly facts: $Facts;
  private readonly options: CallOptions;
  private readonly shared: $Shared;
  private executed: Executed = "no";
  private lastFailure: RpcError | undefined;
  private lastRefusal: $Refusal | undefined;
  private hasShareOfBudget = false;
  private awaitsBudget = false;
  /** For each URL, the time of this call from which it may be tried. It is `Infinity` after a final answer. */
  private readonly notBeforeMs: number[];
  /** The nodes whose last handshake was refused. */
  private readonly refusingNodes = new Set<number>();
  /** What the caller's options said when they were last asked. */
  private givenHeaders: Record<string, string> = {};
  /** The headers of the key. They are the same in all attempts, whatever a function returns. */
  private key: Record<string, string> | undefined;

  constructor(method: string, facts: $Facts, options: CallOptions, shared: $Shared) {
    this.method = method;
    this.facts = facts;
    this.options = options;
    this.shared = shared;
    this.unanswered = facts.readOnly ? "no" : "unknown";
    this.notBeforeMs = shared.urls.map(() => 0);
    this.scope = new $Scope(options.signal);
    this.scope.expireIn(options.timeoutMs ?? Infinity);
  }

  /** Asks the caller's options for the headers of the next attempt. */
  async loadHeaders(attempt: $Scope): Promise<void> {
    const { headers } = this.shared.options;
    let ofClient;
    try {
      if (typeof headers === "function") attempt.expireIn(HEADERS_MS_MAX);
      ofClient = typeof headers === "function" ? await attempt.race(headers()) : headers;
    } catch (cause) {
      this.check();
      const reason = attempt.isOver ? `it has not returned in ${HEADERS_MS_MAX} ms` : messageOf(cause);
      const message = `the function of the option \`headers\` has failed: ${reason}`;
      throw withCause(new RpcError(this.method, "unauthenticated", message, "no"), cause);
    }
    this.givenHeaders = mergeHeaders(ofClient, this.options.headers, keyHeader(this.options.idempotencyKey));
    const invalid = invalidHeader(this.givenHeaders);
    if (invalid !== undefined) {
      throw new RpcError(this.method, "invalid_argument", `the header \`${invalid}\` has an invalid character`, "no");
    }
  }

  headers(): Record<string, string> {
    return mergeHeaders(this.givenHeaders, this.key);
  }

  /** Keeps the caller's key for all attempts, or gives a command one that outlives its deadline. */
  ensureKey(): void {
    if (this.facts.keepKeysMs === undefined || this.key !== undefined) return;
    const given = headerOf(this.givenHeaders, "idempotency-key");
    if (given !== undefined) {
      this.key = { "Idempotency-Key": given };
      return;
    }
    const seconds = Math.ceil(Math.min(2 * this.scope.leftMs + KEY_MARGIN_MS, this.facts.keepKeysMs) / 1_000);
    const lifetime = headerOf(this.givenHeaders, "idempotency-lifetime") ?? String(seconds);
    this.key = { "Idempotency-Key": randomKey(), "Idempotency-Lifetime": lifetime };
  }

  /** For how long after the start of an attempt another one cannot have a second effect. */
  get repeatableMs(): number {
    // The other half is for the way of the last attempt into the log.
    return this.facts.readOnly || this.facts.idempotent ? Infinity : (this.keyLifetimeMs ?? 0) / 2;
  }

  /** The first URL that this call may try now, from the client's own on. */
  get node(): number | undefined {
    const { urls, node } = this.shared;
    const places = urls.map((_, step) => (node + step) % urls.length);
    return places.find((place) => (this.notBeforeMs[place] ?? 0) <= this.scope.elapsedMs());
  }

  /** Notes the failure of an attempt at `node`, and returns it as the error of the whole call. */
  record(failure: RpcError, node: number, response: Response | undefined): RpcError {
    this.lastRefusal = $refusals.get(failure);
    if (this.lastRefusal === "busy") this.shared.budget.noteRefusal();
    else this.noteAdmission();
    this.hasShareOfBudget = false;
    const waitMs = this.lastRefusal === "final" ? Infinity : retryAfterMs(response);
    this.notBeforeMs[node] = this.scope.elapsedMs() + waitMs;
    if (failure.executed === "unknown") this.executed = "unknown";
    this.check();
    if (this.otherCluster !== undefined && !failure.message.includes("the client has used the cluster")) {
      failure.message += `; ${this.otherCluster}`;
    }
    this.lastFailure = failure;
    this.failures += 1;
    const { code, message, details, status } = failure;
    return withCause(new RpcError(this.method, code, message, this.executed, details, status), causeOf(failure));
  }

  /** Notes that an attempt was not refused as too many. */
  noteAdmission(): void {
    if (this.hasShareOfBudget) this.shared.budget.noteAdmission();
    this.hasShareOfBudget = false;
  }

  /** Notes that a stream has a connection. It may last for days, so earlier answers no longer count. */
  noteConnection(): void {
    this.noteAdmission();
    this.notBeforeMs.fill(0);
  }

  /** Notes what an attempt at `node` has thrown. Returns how many nodes have refused their last handshake. */
  noteHandshake(node: number, cause: unknown): number {
    if (isRefusedHandshake(cause)) this.refusingNodes.add(node);
    else this.refusingNodes.delete(node);
    return this.refusingNodes.size;
  }

  /** Whether to try again after `error`. If that relies on the key, the call now ends before the key can expire. */
  allowRetry(error: RpcError, attempt: $Scope): boolean {
    const mayDoBetter = isTransient(error) || this.lastRefusal !== undefined;
    if (error.executed === "no") return mayDoBetter && this.hasUrlInTime;
    const leftMs = this.repeatableMs - attempt.elapsedMs();
    // A busy node must not leave an earlier attempt in doubt.
    if (!(leftMs > 0 && (mayDoBetter || error.code === "resource_exhausted"))) return false;
    if (leftMs < this.scope.leftMs) this.scope.expireIn(leftMs);
    return this.hasUrlInTime;
  }

  /** Waits once before a retry, and returns the planned time. It may take several waits: see `mayRetryNow`. */
  async pause(): Promise<number> {
    const backoffMs = Math.min(BACKOFF_MS_MIN * 2 ** (this.failures - 1), BACKOFF_MS_MAX);
    const boundMs = this.awaitsBudget ? LOOK_INTERVAL_MS : backoffMs;
    // The jitter comes on top, or all calls that were refused together would return together.
    const askedMs = Math.max(Math.min(...this.notBeforeMs) - this.scope.elapsedMs(), 0);
    const ms = askedMs + (boundMs * (1 + Math.random())) / 2;
    await this.scope.sleep(ms);
    this.check();
    return ms;
  }

  /** Whether a URL and the budget allow the next attempt. */
  mayRetryNow(): boolean {
    if (this.node === undefined) return false;
    if (this.lastRefusal !== "busy") return true;
    this.hasShareOfBudget = this.shared.budget.take();
    this.awaitsBudget = !this.hasShareOfBudget;
    return this.hasShareOfBudget;
  }

  /** Throws if the call is canceled or past its deadline. */
  check(): void {
    if (!this.scope.isOver) return;
    const { signal } = this.options;
    if (signal?.aborted) {
      const reason: unknown = signal.reason;
      const isTimeout = isObject(reason) && reason["name"] === "TimeoutError";
      const message = isTimeout ? "the time of the caller's signal is over" : "the caller gave up";
      const code = isTimeout ? "deadline_exceeded" : "canceled";
      throw withCause(new RpcError(this.method, code, message, this.executed), reason);
    }
    const cause = this.lastFailure === undefined ? "" : `; the last failure: ${this.lastFailure.message}`;
    const message = `no answer within ${Math.floor(this.scope.deadlineMs)} ms${cause}`;
    throw withCause(new RpcError(this.method, "deadline_exceeded", message, this.executed), causeOf(this.lastFailure));
  }

  private get hasUrlInTime(): boolean {
    return Math.min(...this.notBeforeMs) < this.scope.deadlineMs;
  }

  /** How long the service keeps the key of this call, if it keeps one. */
  private get keyLifetimeMs(): number | undefined {
    const headers = this.headers();
    if (this.facts.keepKeysMs === undefined || headerOf(headers, "idempotency-key") === undefined) return undefined;
    return Math.min(this.facts.keepKeysMs, Number(headerOf(headers, "idempotency-lifetime") ?? Infinity) * 1_000);
  }
}
