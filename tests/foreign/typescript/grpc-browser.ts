// Serves grpc-page.ts from another origin than the store's, and opens it in Chromium. The arguments are the port for the
// page, the descriptors of the store, its URL, the file of its authority, and a token.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";

import { buildSync } from "esbuild";

import { check } from "./grpc-use.js";

const [port, descriptors, baseUrl, authority, token] = process.argv.slice(2) as [string, string, string, string, string];
const entryPoints = [fileURLToPath(new URL("grpc-page.js", import.meta.url))];
const files: Record<string, string | Uint8Array> = {
  "/": `<!doctype html><script src="/page.js"></script>`,
  "/page.js": buildSync({ entryPoints, bundle: true, write: false }).outputFiles[0]!.contents,
  "/descriptors": readFileSync(descriptors),
  "/target": JSON.stringify({ baseUrl, token }),
};
const server = createServer(async (request, response) => {
  if (request.url === "/outcome") server.emit("outcome", await text(request));
  response.end(files[request.url!]);
});
await once(server.listen(Number(port), "127.0.0.1"), "listening");

const profile = mkdtempSync(`${tmpdir()}/traitwire-`);
const options = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"];
options.push("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", `--user-data-dir=${profile}`);
if (authority) options.push("--ignore-certificate-errors");
const browser = spawn("chromium", [...options, `http://127.0.0.1:${port}/`], { stdio: "ignore", detached: true });
try {
  check((await once(server, "outcome", { signal: AbortSignal.timeout(120_000) }))[0], "ok");
} finally {
  process.kill(-browser.pid!, "SIGKILL");
  await once(browser, "exit");
  rmSync(profile, { recursive: true, force: true, maxRetries: 10 });
}
process.exit(0);
