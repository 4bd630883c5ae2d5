// Errors, and what they say about another attempt.

const $CODES = [
  "canceled",
  "unknown",
  "invalid_argument",
  "deadline_exceeded",
  "not_found",
  "already_exists",
  "permission_denied",
  "resource_exhausted",
  "failed_precondition",
  "aborted",
  "out_of_range",
  "unimplemented",
  "internal",
  "unavailable",
  "data_loss",
  "unauthenticated",
] as const;

/** What went wrong, for a program. */
export type Code = (typeof $CODES)[number];

/** Whether a request that failed may have taken effect: `no` is a promise. */
export type Executed = "no" | "unknown";

/** A call that failed. */
export class RpcError<E = unknown> extends Error {
  /** The method that was called, by its name on the wire. */
  readonly method: string;
  /** What went wrong, for a program. */
  readonly code: Code;
  /** Whether any attempt of the call may have taken effect; a call that only reads never does. */
  readonly executed: Executed;
  /** Further values, without the one about execution. */
  readonly details: readonly unknown[];
  /** The HTTP status of the answer; 0 where there was none. */
  readonly status: number;
  /** Set if this is the stored error of an earlier call or attempt with the same idempotency key. */
  replayed?: true;

  constructor(
    method: string,
    code: Code,
    message: string,
    executed: Executed,
    details: readonly unknown[] = [],
    status: number = 0,
  ) {
    super(message);
    this.name = "RpcError";
    this.method = method;
    this.code = code;
    this.executed = executed;
    this.details = details;
    this.status = status;
  }

  /** The error of the method's own, where it answered with one. `isErrorOf` knows its type. */
  get error(): E | undefined {
    return this.details.filter(isObject).find((detail) => "error" in detail)?.["error"] as E | undefined;
  }
}

/** How much of a proxy's text an error quotes. */
const QUOTE_LENGTH_MAX = 200;

/** The failures that are no node's own answer. */
const $refusals = new WeakMap<RpcError, $Refusal>();
/** The errors that a command has returned under the key of its call. They say what became of all attempts. */
const $outcomes = new WeakSet<RpcError>();

/** The error that an answer carries, or what its status says where it carries none. */
function errorOf(method: string, status: number, text: string, nothing: Executed): RpcError {
  let body: unknown;
  try {
    body = parse(text);
  } catch {
    body = undefined;
  }
  if (!isObject(body) || !$CODES.includes(body["code"] as Code)) return foreignError(method, status, text, nothing);
  const message = typeof body["message"] === "string" ? body["message"] : "";
  const details: unknown[] = Array.isArray(body["details"]) ? body["details"] : [];
  const first = isObject(details[0]) ? details[0] : {};
  const says = first["executed"] === "no" || first["executed"] === "unknown";
  const executed = says ? (first["executed"] as Executed) : nothing;
  const error = new RpcError(method, body["code"] as Code, message, executed, details.slice(says ? 1 : 0), status);
  if (says && first["settled"] === true) $outcomes.add(error);
  return error;
}

/** The error for the answer of a proxy, or of some other server. */
function foreignError(method: string, status: number, text: string, executed: Executed): RpcError {
  const codes: Record<number, Code> = {
    400: "internal",
    401: "unauthenticated",
    403: "permission_denied",
    404: "unimplemented",
    429: "unavailable",
    502: "unavailable",
    503: "unavailable",
    504: "unavailable",
  };
  const code = status < 400 ? "failed_precondition" : (codes[status] ?? "unknown");
  // The beginning of a web page says nothing.
  const quote = text.slice(0, QUOTE_LENGTH_MAX).replace(/[^ -~\xa0-\uffff]/g, " ").trim();
  const message = quote === "" || quote.startsWith("<") ? `HTTP ${status}` : `HTTP ${status}: ${quote}`;
  return withRefusal(new RpcError(method, code, message, executed, [], status), refusalOf(status));
}

function withRefusal(error: RpcError, refusal: $Refusal): RpcError {
  $refusals.set(error, refusal);
  return error;
}

/** Whether another node, or a later attempt, may do better. A proxy can send a `code` of its own. */
function isTransient(error: RpcError): boolean {
  return error.code === "unavailable" || error.code === "deadline_exceeded" || [502, 503, 504].includes(error.status);
}

function causeOf(error: unknown): unknown {
  return isObject(error) ? error["cause"] : undefined;
}

/** Sets `cause` as the constructor of `Error` does, which only takes one from ES2022 on. */
function withCause(error: RpcError, cause: unknown): RpcError {
  if (cause !== undefined) Object.defineProperty(error, "cause", { value: cause, writable: true, configurable: true });
  return error;
}

/** The text of what `fetch` has thrown. Node says only "fetch failed", and has the reason in the cause. */
function messageOf(error: unknown): string {
  const message = error instanceof Error ? error.message : String(error);
  const cause = causeOf(error);
  return cause instanceof Error && cause.message !== "" ? `${message}: ${cause.message.trim()}` : message;
}

/**
 * Whether one side has refused the other's TLS handshake, which fails again until someone acts. A node sends its alert
 * before it reads a request, although with TLS 1.3 the client may have sent one by then.
 */
function isRefusedHandshake(error: unknown): boolean {
  const cause = causeOf(error);
  const code = isObject(cause) ? String(cause["code"]) : "";
  return /CERT|^UNABLE_TO_|ALERT_(UNKNOWN_CA|ACCESS_DENIED|DECRYPT_ERROR)|WRONG_VERSION_NUMBER/.test(code);
}

/** Whether `fetch` has failed before it had a connection. Node says so, and browsers do not. */
function isUnconnected(error: unknown): boolean {
  const cause = causeOf(error);
  if (!isObject(cause)) return false;
  const isEarly = cause["syscall"] === "connect" || cause["syscall"] === "getaddrinfo";
  return isEarly || cause["code"] === "ECONNREFUSED" || cause["code"] === "UND_ERR_CONNECT_TIMEOUT";
}
