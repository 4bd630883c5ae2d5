"""grpcio calls the store without idempotency keys, on the channel of docs/other-languages.md.

`txn` and `put` write each key that they read from a line, and print the outcome. `watch` holds a quiet stream open.
tests/foreign/cluster runs this in a directory with that channel and the generated modules.
"""

import sys

import grpc
from channel import channel
from traitwire.kv.v1 import kv_pb2, kv_pb2_grpc

store = kv_pb2_grpc.KvStub(channel)


def txn(key: str) -> str:
    reply = store.Txn(kv_pb2.Txn(then=[{"put": {"key": key, "value": "x"}}]), timeout=30)
    return "written" if reply.succeeded else "denied"


def put(key: str) -> str:
    reply = store.Put(kv_pb2.PutRequest(key=key, value="x", version=0), timeout=30)
    return {kv_pb2.KV_ERROR_UNSPECIFIED: "written", kv_pb2.KV_ERROR_MAYBE: "unknown"}.get(reply.err, "denied")


if sys.argv[1] == "watch":
    for _ in channel.unary_stream("/traitwire.member.v1.Members/Watch")(b""):
        print("item", flush=True)
    sys.exit("the stream has closed")

for line in sys.stdin:
    try:
        print({"txn": txn, "put": put}[sys.argv[1]](line.strip()), flush=True)
    except grpc.RpcError as error:
        print(line.strip(), error.code(), error.details(), file=sys.stderr)
        details = dict(error.trailing_metadata() or ()).get("grpc-status-details-bin", b"")
        print("denied" if b"NOT_EXECUTED" in details else "unknown", flush=True)
