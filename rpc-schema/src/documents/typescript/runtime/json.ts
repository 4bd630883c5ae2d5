// JSON in which no integer is rounded.

/**
 * An integer of 64 bits or more: a `number` where that is exact, up to 2^53 - 1 either way, and a `bigint` beyond, so
 * that none is ever rounded. `BigInt(value)` makes a `bigint` of either; both are sent as the same digits.
 */
export type WideInteger = number | bigint;

/**
 * A map whose keys are integers. Keys are text in JSON, in decimal, so none is rounded: `map[String(id)]`.
 */
export type IntegerKeyed<V> = { [key: string]: V };

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** `value` as JSON; a `bigint` as its digits. Throws a `TypeError` for a value that JSON would change in silence. */
export function stringify(value: unknown): string {
  return write(value, "the value") ?? "null";
}

function write(given: unknown, name: string): string | undefined {
  const misfit = misfitOf(given);
  if (misfit !== undefined) throw new TypeError(`${name} is ${misfit}, which JSON cannot carry`);
  const value: unknown = isObject(given) && typeof given["toJSON"] === "function" ? given["toJSON"]() : given;
  if (typeof value === "bigint") return value.toString();
  if (Array.isArray(value)) return `[${Array.from(value, (item) => write(item, "an item") ?? "null").join(",")}]`;
  if (!isObject(value)) return JSON.stringify(value);
  const fields: string[] = [];
  for (const [key, item] of Object.entries(value)) {
    const text = write(item, `\`${key}\``);
    if (text !== undefined) fields.push(`${JSON.stringify(key)}:${text}`);
  }
  return `{${fields.join(",")}}`;
}

/** Names a value that would be sent as `null` or `{}`. For an optional field, that means "none". */
function misfitOf(value: unknown): string | undefined {
  if (typeof value === "number") return Number.isFinite(value) ? undefined : String(value);
  if (!isObject(value)) return undefined;
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? "an invalid date" : undefined;
  if (typeof value["toJSON"] === "function") return undefined;
  const kind = Object.prototype.toString.call(value).slice("[object ".length, -1);
  return /^(Map|Set|Promise|ArrayBuffer|Blob|File|FormData|URLSearchParams)$/.test(kind) ? `a \`${kind}\`` : undefined;
}

/** The value of a JSON text; an integer that no `number` holds exactly becomes a `bigint`. */
export function parse(text: string): unknown {
  // An integer that is not exact has at least 16 digits. So do many fractions.
  return /(?:^|[^.\d])\d{16}/.test(text) ? new Reader(text).whole() : JSON.parse(text);
}

/** Reads JSON that may hold wide integers. What is no JSON is left to `JSON.parse`, which says what is wrong. */
class Reader {
  private readonly text: string;
  private at = 0;

  constructor(text: string) {
    this.text = text;
  }

  whole(): unknown {
    const value = this.value();
    this.space();
    if (this.at < this.text.length) this.fail();
    return value;
  }

  private value(): unknown {
    this.space();
    const first = this.text[this.at];
    if (first === "{") return this.object();
    if (first === "[") return this.array();
    if (first === '"') return this.string();
    const word = this.token(/true|false|null|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/y);
    const value: unknown = JSON.parse(word);
    const isRounded = /^-?\d+$/.test(word) && !Number.isSafeInteger(value);
    return isRounded ? BigInt(word) : value;
  }

  private object(): unknown {
    const object: Record<string, unknown> = {};
    this.at += 1;
    this.space();
    if (this.take("}")) return object;
    do {
      this.space();
      const key = this.string();
      this.space();
      if (!this.take(":")) this.fail();
      const value = this.value();
      // An assignment would not make a field of `__proto__`.
      Object.defineProperty(object, key, { value, writable: true, enumerable: true, configurable: true });
      this.space();
    } while (this.take(","));
    if (!this.take("}")) this.fail();
    return object;
  }

  private array(): unknown {
    const array: unknown[] = [];
    this.at += 1;
    this.space();
    if (this.take("]")) return array;
    do {
      array.push(this.value());
      this.space();
    } while (this.take(","));
    if (!this.take("]")) this.fail();
    return array;
  }

  /** A pattern for the whole string would overflow the stack on a long one. */
  private string(): string {
    const start = this.at;
    if (!this.take('"')) this.fail();
    while (!this.take('"')) {
      if (this.at >= this.text.length) this.fail();
      this.at += this.text[this.at] === "\\" ? 2 : 1;
    }
    return JSON.parse(this.text.slice(start, this.at)) as string;
  }

  private space(): void {
    while (" \t\n\r".includes(this.text[this.at] ?? "end")) this.at += 1;
  }

  private take(letter: string): boolean {
    const found = this.text[this.at] === letter;
    if (found) this.at += 1;
    return found;
  }

  private token(pattern: RegExp): string {
    pattern.lastIndex = this.at;
    const found = pattern.exec(this.text)?.[0] ?? this.fail();
    this.at += found.length;
    return found;
  }

  private fail(): never {
    JSON.parse(this.text);
    throw new SyntaxError(`no JSON at position ${this.at}`);
  }
}
