// grpc-js and connect-es use the store. The arguments are the folder of its .proto files, their descriptors, a URL, the
// file of an authority, and a token. The last two are empty without TLS.

import { readFileSync } from "node:fs";

import { fromBinary } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { AnySchema, anyUnpack, EmptySchema } from "@bufbuild/protobuf/wkt";
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport } from "@connectrpc/connect-node";
import * as grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

import { check, headersFor, readRegistry, use, values } from "./grpc-use.js";

const [folder, descriptors, baseUrl, authority, token] = process.argv.slice(2) as [string, string, string, string, string];
const ca = authority ? readFileSync(authority) : undefined;

const files = ["traitwire/kv/v1/kv.proto", "traitwire/member/v1/member.proto"];
const { kv, member } = (grpc.loadPackageDefinition(loadSync(files, { includeDirs: [folder] })) as any).traitwire;
const credentials = ca ? grpc.credentials.createSsl(ca) : grpc.credentials.createInsecure();
// Node refuses an IP address as the name of a TLS server.
const address = `localhost:${new URL(baseUrl).port}`;
const metadata = grpc.Metadata.fromHttp2Headers(headersFor(token));
const call = (service: any, method: string, request: object): Promise<any> =>
  new Promise((resolve) => {
    new service(address, credentials)[method](request, metadata, (error: unknown, reply: unknown) => resolve(error ?? reply));
  });

const key = "grpc-js";
check(`${(await call(kv.v1.Kv, "put", { key, value: "blue" })).version}`, "1");
check((await call(kv.v1.Kv, "get", { key })).value, "blue");
const changes = values(new kv.v1.KvWatch(address, credentials).watch({ ranges: [{ prefix: key }], initial: true }, metadata));
check((await changes.next()).value, "blue");
const txn = { if: [{ key, version: 1 }], then: [{ put: { key, value: "green" } }] };
check((await call(kv.v1.Kv, "txn", txn)).succeeded, true);
check((await changes.next()).value, "green");
const error: grpc.ServiceError = await call(member.v1.Members, "remove", { id: 99 });
// grpc-js leaves the details to its user. A status has them in its field 3.
const registry = readRegistry(readFileSync(descriptors));
const status = fromBinary(EmptySchema, error.metadata.get("grpc-status-details-bin")[0] as Buffer);
const details = status.$unknown!.filter((it) => it.no === 3).map((it) => new BinaryReader(it.data).bytes());
const typed: any = details.map((it) => anyUnpack(fromBinary(AnySchema, it), registry)).find(Boolean);
check(typed.variant.value.id, 99n);

const options = { baseUrl, nodeOptions: ca ? { ca } : {} };
const transports = [
  createGrpcTransport(options),
  createGrpcWebTransport({ ...options, httpVersion: "1.1" }),
  createConnectTransport({ ...options, httpVersion: "1.1", useHttpGet: true }),
  createConnectTransport({ ...options, httpVersion: "2", useBinaryFormat: false }),
];
for (const [number, transport] of transports.entries()) await use(registry, transport, token, `connect-es-${number}`);
process.exit(0);
