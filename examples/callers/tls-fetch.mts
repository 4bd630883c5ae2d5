// tls-fetch.mts
import { readFileSync } from "node:fs";
import type { OutgoingHttpHeaders } from "node:http";
import { Agent, request } from "node:https";
import { Readable } from "node:stream";
import { checkServerIdentity } from "node:tls";

/** Trusts the CAs of a PEM file, except for the certificates that its lists revoke. */
function agentFor(ca: string): Agent {
  const lists = [...ca.matchAll(/BEGIN X509 CRL-+([^-]+)/g)].map((list) => Buffer.from(list[1]!, "base64"));
  return new Agent({
    ca: [ca],
    keepAlive: true,
    checkServerIdentity(host, certificate) {
      const isRevoked = lists.some((list) => list.includes(Buffer.from(certificate.serialNumber, "hex")));
      if (isRevoked) return Object.assign(new Error("the certificate is revoked"), { code: "CERT_REVOKED" });
      return checkServerIdentity(host, certificate);
    },
  });
}

/** A `fetch` that follows the changes of a file with CAs and revocation lists. */
export function tlsFetch(caFile: string) {
  let ca = readFileSync(caFile, "utf8");
  let agent = agentFor(ca);
  return (url: string, { method, headers, body, signal }: RequestInit) => {
    const current = readFileSync(caFile, "utf8");
    if (current !== ca) {
      agent.destroy();
      ca = current;
      agent = agentFor(ca);
    }
    return new Promise<Response>((resolve, reject) => {
      request(url, { method, headers: headers as OutgoingHttpHeaders, signal: signal ?? undefined, agent })
        .on("response", (response) => {
          const head = { status: response.statusCode!, headers: response.headers as Record<string, string> };
          resolve(new Response(Readable.toWeb(response) as ReadableStream, head));
        })
        .on("error", (cause) => reject(new TypeError("fetch failed", { cause })))
        .end(Buffer.from(body as string));
    });
  };
}
