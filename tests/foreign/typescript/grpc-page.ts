// Runs in a browser: gRPC-Web by connect-es and, in base64, by Google's client. It posts the outcome to its own server.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import { GrpcWebClientBase, MethodDescriptor, type RpcError } from "grpc-web";

import { check, headersFor, readRegistry, use } from "./grpc-use.js";

async function run(): Promise<string> {
  const { baseUrl, token } = await (await fetch("/target")).json();
  const registry = readRegistry(new Uint8Array(await (await fetch("/descriptors")).arrayBuffer()));
  await use(registry, createGrpcWebTransport({ baseUrl }), token, "browser");

  const first = (service: string, name: string, fields: object): Promise<any> => {
    const { input, output } = registry.getService(`traitwire.kv.v1.${service}`)!.methods.find((it) => it.name === name)!;
    const [path, read] = [`/traitwire.kv.v1.${service}/${name}`, (bytes: Uint8Array) => fromBinary(output, bytes)];
    const write = () => toBinary(input, create(input, fields as any));
    const method = new MethodDescriptor(path, "server_streaming", Object, Object, write, read);
    const replies = new GrpcWebClientBase({ format: "text" }).serverStreaming(baseUrl + path, {}, headersFor(token), method);
    return new Promise((resolve) => replies.on("data", resolve).on("error", (error: RpcError) => resolve(error)));
  };
  check((await first("Kv", "Get", { key: "browser" })).value, "green");
  check((await first("Kv", "Get", { key: "" })).code, 3);
  check((await first("KvWatch", "Watch", { ranges: [{ prefix: "browser" }], initial: true })).changes[0].value, "green");
  return "ok";
}

void run()
  .catch((error: Error) => `${error.stack}`)
  .then((body) => fetch("/outcome", { method: "POST", body }));
