// Which URLs can work, how errors name them, and how many streams a page may have at each.

/** A browser opens six connections to an origin by HTTP/1.1, and each stream holds one. The last is left to calls. */
const PAGE_STREAMS_MAX = 5;

/** The open streams of all clients, by their origins. */
const $openStreams: Record<string, number> = {};

/** The address of the page. A test's imitation of a page in Node has none of a browser's limits. */
function pageUrl(): string | undefined {
  const { document, process } = globalThis as { document?: { baseURI?: string }; process?: { versions?: object } };
  return process?.versions !== undefined && "node" in process.versions ? undefined : document?.baseURI;
}

function isOffline(): boolean {
  return (globalThis as { navigator?: { onLine?: boolean } }).navigator?.onLine === false;
}

function withoutPassword(text: string): string {
  return text.replace(/(^|\/\/)(\S*|[^/]*)@/g, "$1");
}

function parsedUrl(url: string) {
  try {
    return new URL(url, (globalThis as { location?: { href: string } }).location?.href);
  } catch {
    return undefined;
  }
}

/** Why `fetch` cannot send a call to this URL, if that is so. */
function flawOfUrl(url: string): string | undefined {
  const parsed = parsedUrl(url);
  // A page would take these for paths of its own server.
  const isSlip = /^(undefined|null)$|^[\w.-]+:\d/.test(url);
  // An application that wraps a page may have a scheme of its own.
  const protocols = ["http:", "https:", parsedUrl("/")?.protocol];
  if (parsed === undefined || isSlip || !protocols.includes(parsed.protocol)) {
    return "write one such as http://127.0.0.1:7101";
  }
  if (parsed.username !== "" || parsed.password !== "") return "put its credentials into the header `Authorization`";
  if (/[?#]/.test(url)) return "remove its `?` or `#`, which would hide the name of the method";
  return undefined;
}

/** Whether another machine could read what is sent to this URL. `URL` has one spelling for each address. */
function isCleartext(url: string): boolean {
  const parsed = parsedUrl(url);
  const loopback = /^(localhost|127(\.\d+){3}|\[::1\]|\[::ffff:7f\w\w:\w+\])$/;
  return parsed?.protocol === "http:" && !loopback.test(parsed.hostname);
}

/** What a browser does not say when it has failed to fetch this URL. */
function hintForPage(url: string, hasAnswered: boolean): string {
  const page = pageUrl();
  if (page === undefined) return "";
  if (isOffline()) return "; the browser is offline";
  const origin = parsedUrl(page)?.origin;
  if (hasAnswered || parsedUrl(url)?.origin === origin) return "";
  return `; if the server is up, it needs \`--allow-origin ${origin}\`, and must not redirect to another origin`;
}

/** The origin of a URL if this is a page, and is known to reach it by HTTP/1.1. Browsers have no HTTP/2 without TLS. */
function limitedOrigin(url: string): string | undefined {
  const parsed = parsedUrl(url);
  if (pageUrl() === undefined || parsed === undefined) return undefined;
  const requests = performance.getEntriesByType("resource") as { name: string; nextHopProtocol?: string }[];
  const hasUsedHttp1 = requests.some(
    (request) => request.name.startsWith(`${parsed.origin}/`) && request.nextHopProtocol === "http/1.1",
  );
  return parsed.protocol === "http:" || hasUsedHttp1 ? parsed.origin : undefined;
}

/** Takes a place for a stream until the attempt ends. Returns `false` if the page has none left at this URL. */
function takeStreamPlace(url: string, attempt: $Scope): boolean {
  const origin = limitedOrigin(url);
  if (origin === undefined || attempt.signal.aborted) return true;
  const count = $openStreams[origin] ?? 0;
  if (count >= PAGE_STREAMS_MAX) return false;
  $openStreams[origin] = count + 1;
  attempt.signal.addEventListener("abort", () => ($openStreams[origin] = ($openStreams[origin] ?? 1) - 1));
  return true;
}
