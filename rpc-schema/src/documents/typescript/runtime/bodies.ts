// The bodies of requests, and the lines of streams.

/** The most characters that the items of one call may have together, since they are held in memory. */
const ITEMS_LENGTH_MAX = 2 ** 28;

/** The items that a caller sends. They leave together, before any reply arrives: browsers cannot do both at once. */
class JsonLines {
  readonly items: Iterable<unknown> | AsyncIterable<unknown>;

  constructor(items: Iterable<unknown> | AsyncIterable<unknown>) {
    this.items = items;
  }
}

interface $Body {
  readonly type: string;
  readonly text: string;
}

function encode(message: unknown, call: $Call): string {
  try {
    return stringify(message);
  } catch (cause) {
    throw withCause(new RpcError(call.method, "invalid_argument", messageOf(cause), "no"), cause);
  }
}

/** The body of all attempts of a call. An exception of the caller's iterator passes through. */
async function bodyOf(args: unknown, call: $Call): Promise<$Body> {
  call.check();
  if (!(args instanceof JsonLines)) return { type: "application/json", text: encode(args, call) };
  const collect = async () => {
    let text = "";
    for await (const item of args.items) {
      call.check();
      text += `${encode(item, call)}\n`;
      if (text.length <= ITEMS_LENGTH_MAX) continue;
      const message = `the items have more than ${ITEMS_LENGTH_MAX} characters: send them in several calls`;
      throw new RpcError(call.method, "resource_exhausted", message, "no");
    }
    return text;
  };
  return { type: "application/jsonl", text: await call.scope.race(collect()).finally(() => call.check()) };
}

/** A line of a stream: an item with its position, a heartbeat, or the end. */
interface $Line {
  readonly id?: string;
  readonly item?: unknown;
  readonly end?: { readonly error?: unknown };
}

/** The lines of a response. Only the wait for the server counts as silence, not the time that the caller takes. */
async function* linesOf(response: Response, attempt: $Scope, silenceMs: number): AsyncIterable<$Line> {
  if (response.body === null) return;
  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (;;) {
    attempt.expireIn(silenceMs);
    const { done, value } = await attempt.race(reader.read());
    if (done) return;
    attempt.expireIn(Infinity);
    const lines = (rest + decoder.decode(value, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) yield parse(line) as $Line;
  }
}
