// Lists and calls tools with npm's `@modelcontextprotocol/sdk` or `@modelcontextprotocol/client`, as the argument says.
// `call_tools` in ../shapes.py describes the input and the output.
import { json } from "node:stream/consumers";

const { url, headers, revision, calls } = await json(process.stdin);
const info = { name: "call", version: "1" };

const packages = {
  async sdk() {
    const { Client } = await import("@modelcontextprotocol/sdk/client/index.js");
    const { StreamableHTTPClientTransport } = await import("@modelcontextprotocol/sdk/client/streamableHttp.js");
    // The client has no option for the revision that its handshake asks for.
    class Transport extends StreamableHTTPClientTransport {
      send(message, options) {
        if (message.method === "initialize") message.params.protocolVersion = revision;
        return super.send(message, options);
      }
    }
    return [new Client(info), Transport];
  },
  async "sdk-1.12"() {
    const { Client } = await import("sdk-1.12/client/index.js");
    const { StreamableHTTPClientTransport } = await import("sdk-1.12/client/streamableHttp.js");
    // The client does not keep the revision that the server has answered.
    class Handshaking extends Client {
      async request(...parts) {
        const result = await super.request(...parts);
        transport.protocolVersion ??= result.protocolVersion;
        return result;
      }
    }
    return [new Handshaking(info), StreamableHTTPClientTransport];
  },
  async client() {
    const { Client, StreamableHTTPClientTransport } = await import("@modelcontextprotocol/client");
    const options =
      revision === "2026-07-28" ? { versionNegotiation: { mode: "auto" } } : { supportedProtocolVersions: [revision] };
    return [new Client(info, options), StreamableHTTPClientTransport];
  },
};

const [client, Transport] = await packages[process.argv[2]]();
const transport = new Transport(new URL(url), { requestInit: { headers } });
client.onerror = console.error;
await client.connect(transport);
const { tools } = await client.listTools();
const results = [];
for (const call of calls) results.push(await client.callTool(call));
console.log(JSON.stringify({ revision: transport.protocolVersion, tools, results }));
