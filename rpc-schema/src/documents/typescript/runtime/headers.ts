// The headers that a caller adds.

/** An object, a `Headers`, or pairs of a name and a value. */
type $HeaderList = Record<string, string> | Response["headers"] | Iterable<readonly [string, string]>;

/** Of several headers with one name, the last one counts. */
function mergeHeaders(...lists: ($HeaderList | undefined)[]): Record<string, string> {
  const pairsOf = (list: object): (readonly [string, string])[] =>
    Symbol.iterator in list ? Array.from(list as Iterable<readonly [string, string]>) : Object.entries(list);
  const pairs = lists.flatMap((list) => pairsOf(list ?? {}));
  return Object.fromEntries(new Map(pairs.map((pair) => [pair[0].toLowerCase(), pair])).values());
}

function headerOf(headers: Record<string, string>, wanted: string): string | undefined {
  return Object.entries(headers).find(([name]) => name.toLowerCase() === wanted)?.[1];
}

/** `fetch` reports such a header like a broken connection, which would be retried. */
function invalidHeader(headers: Record<string, string>): string | undefined {
  const isValid = (name: string, value: unknown) =>
    /^[\w!#$%&'*+.^`|~-]+$/.test(name) && /^[\t -~\x80-\xff]*$/.test(String(value).trim());
  return Object.entries(headers).find(([name, value]) => !isValid(name, value))?.[0];
}

/** A header has one byte for each character. As UTF-8, a key is the same as in other languages. */
function keyHeader(key: string | undefined): Record<string, string> {
  if (key === undefined) return {};
  const bytes = Array.from(new TextEncoder().encode(key), (byte) => String.fromCharCode(byte));
  return { "Idempotency-Key": bytes.join("") };
}

/** 128 random bits. Pages without HTTPS lack `crypto.randomUUID`, and Node 18 lacks `crypto`. */
function randomKey(): string {
  const words =
    typeof crypto === "undefined"
      ? new Uint32Array(4).map(() => (Math.random() * 2 ** 32) ^ Date.now())
      : crypto.getRandomValues(new Uint32Array(4));
  return Array.from(words, (word) => word.toString(16).padStart(8, "0")).join("");
}
