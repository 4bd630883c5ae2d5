"""A grpcio server for gRPC's interoperability cases. It prints its URL. The argument is a file of their descriptors."""

import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, message_factory

types = message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(Path(sys.argv[1]).read_bytes()).file)
CODES = {code.value[0]: code for code in grpc.StatusCode}


def message(name: str, **fields: Any) -> bytes:
    return bytes(types[f"grpc.testing.{name}"](**fields).SerializeToString())


def echo_metadata(context: Any) -> None:
    metadata = context.invocation_metadata()
    initial = [pair for pair in metadata if pair[0] == "x-grpc-test-echo-initial"]
    if initial:
        context.send_initial_metadata(initial)
    context.set_trailing_metadata([pair for pair in metadata if pair[0] == "x-grpc-test-echo-trailing-bin"])


def echo_status(request: Any, context: Any) -> None:
    if request.response_status.code:
        context.abort(CODES[request.response_status.code], request.response_status.message)


def unary(request: Any, context: Any) -> bytes:
    echo_metadata(context)
    echo_status(request, context)
    return message("SimpleResponse", payload={"body": bytes(request.response_size)})


def add_up(requests: Iterable[Any], _: Any) -> bytes:
    return message("StreamingInputCallResponse", aggregated_payload_size=sum(len(it.payload.body) for it in requests))


def duplex(requests: Iterable[Any], context: Any) -> Iterator[bytes]:
    echo_metadata(context)
    for request in requests:
        echo_status(request, context)
        for wish in request.response_parameters:
            yield message("StreamingOutputCallResponse", payload={"body": bytes(wish.size)})


def reader(name: str) -> Any:
    return types[f"grpc.testing.{name}"].FromString


wishes = reader("StreamingOutputCallRequest")
methods = {
    "EmptyCall": grpc.unary_unary_rpc_method_handler(lambda *_: b"", reader("Empty")),
    "UnaryCall": grpc.unary_unary_rpc_method_handler(unary, reader("SimpleRequest")),
    "StreamingOutputCall": grpc.unary_stream_rpc_method_handler(lambda it, context: duplex([it], context), wishes),
    "StreamingInputCall": grpc.stream_unary_rpc_method_handler(add_up, reader("StreamingInputCallRequest")),
    "FullDuplexCall": grpc.stream_stream_rpc_method_handler(duplex, wishes),
}
server = grpc.server(ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("grpc.testing.TestService", methods)])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(f"http://127.0.0.1:{port}", flush=True)
server.wait_for_termination()
