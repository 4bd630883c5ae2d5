// What each client of Connect does with the store, in Node and in a browser.

import { createFileRegistry, fromBinary, type FileRegistry } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { ConnectError, createClient, type Transport } from "@connectrpc/connect";

export function check(found: unknown, expected: unknown): void {
  if (found !== expected) throw new Error(`${found} instead of ${expected}`);
}

export function readRegistry(descriptors: Uint8Array): FileRegistry {
  return createFileRegistry(fromBinary(FileDescriptorSetSchema, descriptors));
}

export function headersFor(token: string): Record<string, string> {
  return token ? { authorization: `Bearer ${token}` } : {};
}

// The types of the messages are known only at run time here.
export async function* values(items: AsyncIterable<any>): AsyncGenerator<string> {
  for await (const item of items) yield* (item.changes ?? []).map((change: any) => change.value);
}

export async function use(registry: FileRegistry, transport: Transport, token: string, key: string): Promise<void> {
  const [kv, watch, members]: any[] = ["kv.v1.Kv", "kv.v1.KvWatch", "member.v1.Members"].map((name) =>
    createClient(registry.getService(`traitwire.${name}`)!, transport),
  );
  const leaving = new AbortController();
  const options = { headers: headersFor(token), signal: leaving.signal };
  check((await kv.put({ key, value: "blue" }, options)).version, 1n);
  check((await kv.get({ key }, options)).value, "blue");
  const changes = values(watch.watch({ ranges: [{ prefix: key }], initial: true }, options));
  check((await changes.next()).value, "blue");
  const put = { variant: { case: "put", value: { key, value: "green" } } };
  check((await kv.txn({ if: [{ key, version: 1n }], then: [put] }, options)).succeeded, true);
  check((await changes.next()).value, "green");
  const error: ConnectError = await members.remove({ id: 99n }, options).catch(ConnectError.from);
  const [typed]: any[] = error.findDetails(registry.getMessage("traitwire.member.v1.MemberErr")!);
  check(`${typed?.variant.case} ${typed?.variant.value.id}`, "noMember 99");
  leaving.abort();
}
