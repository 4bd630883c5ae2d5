// What lies between the page and the nodes: a proxy for each node, which checks tokens and can lose connections.
import { once } from "node:events";
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from "node:http";
import { pipeline } from "node:stream";
import { freeUrl } from "./cluster.ts";

export class Network {
  /** The only token that has not expired. */
  token = 1;
  /** While this is set, each request loses its connection, and reaches no node. */
  isDown = false;
  /** If set, the next reply of a successful `jobs.add` is lost, after this has run. */
  private beforeLoss: (() => Promise<void>) | undefined;
  private readonly proxies: Server[] = [];

  /** Starts a proxy of a node, and returns its URL. */
  async proxy(node: string): Promise<string> {
    const url = await freeUrl();
    const server = createServer((incoming, outgoing) => this.forward(node, incoming, outgoing));
    this.proxies.push(server);
    await once(server.listen(Number(new URL(url).port), "127.0.0.1"), "listening");
    return url;
  }

  /** Breaks all connections, until `isDown` is cleared. */
  cut(): void {
    this.isDown = true;
    for (const server of this.proxies) server.closeAllConnections();
  }

  /** Waits until a node has added a job, runs `fault`, and loses the reply. */
  loseReply(fault: () => void | Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      this.beforeLoss = () => Promise.resolve().then(fault).then(resolve, reject);
    });
  }

  stop(): void {
    this.cut();
    for (const server of this.proxies) server.close();
  }

  private forward(node: string, incoming: IncomingMessage, outgoing: ServerResponse): void {
    const { method, headers, url } = incoming;
    if (this.isDown) {
      outgoing.destroy();
      return;
    }
    // A browser sends no token with its preflight.
    if (method !== "OPTIONS" && headers.authorization !== `Bearer ${this.token}`) {
      outgoing.writeHead(401, { "Access-Control-Allow-Origin": headers.origin }).end("the token has expired");
      return;
    }
    const upstream = request(`${node}${url}`, { method, headers, agent: false }, (reply) => {
      const { beforeLoss } = this;
      if (beforeLoss !== undefined && method === "POST" && url === "/jobs.add" && reply.statusCode === 200) {
        this.beforeLoss = undefined;
        // A browser would itself repeat a request that has no byte of an answer.
        outgoing.writeHead(200, reply.headers).flushHeaders();
        void beforeLoss().then(() => outgoing.destroy());
        return;
      }
      outgoing.writeHead(reply.statusCode ?? 502, reply.headers).flushHeaders();
      pipeline(reply, outgoing, () => {});
    });
    upstream.on("error", () => outgoing.destroy());
    outgoing.on("close", () => upstream.destroy());
    incoming.pipe(upstream);
  }
}
