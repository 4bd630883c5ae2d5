// One call across its attempts: its key, its deadline, and whether it may be sent again.

/** The pause before a retry is random, from half its bound to the bound, which doubles from one value to the other. */
const BACKOFF_MS_MIN = 25;
const BACKOFF_MS_MAX = 1_000;
/** Part of the lifetime of an automatic key, for copies that a proxy or a stalled node delivers late. */
const KEY_MARGIN_MS = 240_000;

/** What the description of a method says. */
interface $Facts {
  readOnly: boolean;
  idempotent?: boolean;
  timeoutMs?: number;
  /** How long idempotency keys are kept. Only commands of replicated services have it. */
  keepKeysMs?: number;
}

class $Call {
  readonly scope: $Scope;
  /** The outcome of a request that has no answer. */
  readonly unanswered: Executed;
  /** The failures since the last progress. */
  failures = 0;
  /** The attempts since then that have run out of time. */
  timeouts = 0;
  /** Says where another cluster has answered, until the client's own does. Dead nodes must not hide that cause. */
  otherCluster: string | undefined;
  private executed: Executed = "no";
  private lastFailure: RpcError | undefined;
  /** The nodes whose last handshake was refused. */
  private readonly refusingNodes = new Set<number>();
  private automaticKey: Record<string, string> | undefined;

  constructor(
    readonly method: string,
    private readonly facts: $Facts,
    private readonly options: CallOptions,
    private readonly client: ClientOptions,
  ) {
    this.unanswered = facts.readOnly ? "no" : "unknown";
    for (const [name, value] of Object.entries(this.headers())) {
      // `fetch` reports such a header like a broken connection, which would be retried.
      if (/^[\w!#$%&'*+.^`|~-]+$/.test(name) && /^[\t -~\x80-\xff]*$/.test(String(value).trim())) continue;
      throw new RpcError(method, "invalid_argument", `the header \`${name}\` has an invalid character`, "no");
    }
    this.scope = new $Scope(options.signal);
    this.scope.expireIn(options.timeoutMs ?? Infinity);
  }

  /** The caller's headers, with those of the key. */
  headers(): Record<string, string> {
    const { headers, idempotencyKey } = this.options;
    // A header has one byte for each character. As UTF-8, the key is the same as in other languages.
    const bytes = (text: string) => Array.from(new TextEncoder().encode(text), (it) => String.fromCharCode(it));
    const key = idempotencyKey === undefined ? {} : { "Idempotency-Key": bytes(idempotencyKey).join("") };
    const all = [this.automaticKey, this.client.headers, headers, key].flatMap((it) => Object.entries(it ?? {}));
    return Object.fromEntries(new Map(all.map((header) => [header[0].toLowerCase(), header])).values());
  }

  /** Gives a command a key that outlives its deadline, unless it has one. */
  ensureKey(): void {
    if (this.facts.keepKeysMs === undefined || this.keyLifetimeMs !== undefined) return;
    const seconds = Math.ceil(Math.min(2 * this.scope.leftMs + KEY_MARGIN_MS, this.facts.keepKeysMs) / 1_000);
    this.automaticKey = { "Idempotency-Key": randomKey(), "Idempotency-Lifetime": String(seconds) };
  }

  /** Drops an automatic key that `failure` refuses, if no attempt can have run with it. Says whether it has. */
  dropKey(failure: RpcError): boolean {
    if (this.automaticKey === undefined || this.executed !== "no" || !lacksKeys(failure)) return false;
    this.automaticKey = undefined;
    return true;
  }

  /** For how long after the start of an attempt another one cannot have a second effect. */
  get repeatableMs(): number {
    // The other half is for the way of the last attempt into the log.
    return this.facts.readOnly || this.facts.idempotent ? Infinity : (this.keyLifetimeMs ?? 0) / 2;
  }

  /** Notes the failure of an attempt, and returns it as the error of the whole call. */
  record(failure: RpcError): RpcError {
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

  /** Notes what an attempt at `node` has thrown. Returns how many nodes have refused their last handshake. */
  noteHandshake(node: number, cause: unknown): number {
    if (isRefusedHandshake(cause)) this.refusingNodes.add(node);
    else this.refusingNodes.delete(node);
    return this.refusingNodes.size;
  }

  /** Whether to try again after `error`. If that relies on the key, the call now ends before the key can expire. */
  allowRetry(error: RpcError, attempt: $Scope): boolean {
    if (error.executed === "no") return isTransient(error);
    const leftMs = this.repeatableMs - attempt.elapsedMs();
    // A busy node must not leave an earlier attempt in doubt.
    if (!(leftMs > 0 && (isTransient(error) || error.code === "resource_exhausted"))) return false;
    if (leftMs < this.scope.leftMs) this.scope.expireIn(leftMs);
    return true;
  }

  async backOff(): Promise<void> {
    const boundMs = Math.min(BACKOFF_MS_MIN * 2 ** (this.failures - 1), BACKOFF_MS_MAX);
    await this.scope.sleep((boundMs * (1 + Math.random())) / 2);
  }

  /** Throws if the call is canceled or past its deadline. */
  check(): void {
    if (!this.scope.isOver) return;
    if (this.options.signal?.aborted) throw new RpcError(this.method, "canceled", "the caller gave up", this.executed);
    const cause = this.lastFailure === undefined ? "" : `; the last failure: ${this.lastFailure.message}`;
    const message = `no answer within ${Math.floor(this.scope.deadlineMs)} ms${cause}`;
    throw withCause(new RpcError(this.method, "deadline_exceeded", message, this.executed), causeOf(this.lastFailure));
  }

  /** How long the service keeps the key of this call, if it keeps one. */
  private get keyLifetimeMs(): number | undefined {
    const headers = new Map(Object.entries(this.headers()).map(([name, value]) => [name.toLowerCase(), value]));
    if (this.facts.keepKeysMs === undefined || !headers.has("idempotency-key")) return undefined;
    return Math.min(this.facts.keepKeysMs, Number(headers.get("idempotency-lifetime") ?? Infinity) * 1_000);
  }
}

/** 128 random bits. Pages without HTTPS lack `crypto.randomUUID`, and Node 18 lacks `crypto`. */
function randomKey(): string {
  const words =
    typeof crypto === "undefined"
      ? new Uint32Array(4).map(() => (Math.random() * 2 ** 32) ^ Date.now())
      : crypto.getRandomValues(new Uint32Array(4));
  return Array.from(words, (word) => word.toString(16).padStart(8, "0")).join("");
}
