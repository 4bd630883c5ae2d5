"""grpcio and Connect's client use the store. They know its messages only by reflection.

The arguments are a URL, the file of an authority, and a token. The last two are empty without TLS.
"""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import pyqwest
from connectrpc.client import ConnectClientSync
from connectrpc.errors import ConnectError
from connectrpc.method import IdempotencyLevel, MethodInfo
from google.protobuf import descriptor_pool, message_factory
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from grpc_status import rpc_status

url, authority, token = sys.argv[1:]
address = url.split("://")[1]
certificate = Path(authority).read_bytes() if authority else None
if certificate:
    secrets = grpc.ssl_channel_credentials(certificate), grpc.access_token_call_credentials(token)
    channel = grpc.secure_channel(address, grpc.composite_channel_credentials(*secrets))
else:
    channel = grpc.insecure_channel(address)
pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(channel))

Call = Callable[[str, dict[str, Any]], Any]


def describe(path: str) -> tuple[Any, Any, bool]:
    """The types of the request and the response of a method, and whether that is a stream."""
    service, name = path.split("/")
    method = pool.FindServiceByName(service).methods_by_name[name]
    request, response = (message_factory.GetMessageClass(it) for it in (method.input_type, method.output_type))
    return request, response, method.server_streaming


def by_grpcio(path: str, fields: dict[str, Any]) -> Any:
    request, response, is_stream = describe(path)
    method = channel.unary_stream if is_stream else channel.unary_unary
    return method(f"/{path}", request.SerializeToString, response.FromString)(request(**fields), timeout=30)


def by_connect(path: str, fields: dict[str, Any]) -> Any:
    request, response, is_stream = describe(path)
    service, name = path.split("/")
    info = MethodInfo(
        name=name, service_name=service, input=request, output=response, idempotency_level=IdempotencyLevel.UNKNOWN
    )
    http = pyqwest.SyncClient(pyqwest.SyncHTTPTransport(tls_ca_cert=certificate))
    client = ConnectClientSync(url, timeout_ms=30_000, http_client=http)
    execute = client.execute_server_stream if is_stream else client.execute_unary
    return execute(request=request(**fields), method=info, headers={"authorization": f"Bearer {token}"} if token else {})


def details(call: Call) -> Iterator[Any]:
    try:
        call("traitwire.member.v1.Members/Remove", {"id": 99})
    except grpc.RpcError as error:
        yield from rpc_status.from_call(error).details
    except ConnectError as error:
        yield from error.details


def use(call: Call, key: str) -> None:
    assert call("traitwire.kv.v1.Kv/Put", {"key": key, "value": "blue"}).version == 1
    assert call("traitwire.kv.v1.Kv/Get", {"key": key}).value == "blue"
    changes = call("traitwire.kv.v1.KvWatch/Watch", {"ranges": [{"prefix": key}], "initial": True})
    values = (change.value for item in changes for change in item.changes)
    assert next(values) == "blue"
    put = {"put": {"key": key, "value": "green"}}
    done = call("traitwire.kv.v1.Kv/Txn", {"if": [{"key": key, "version": 1}], "then": [put]})
    assert done.succeeded and done.results[0].put.version == 2
    assert next(values) == "green"
    typed = message_factory.GetMessageClass(pool.FindMessageTypeByName("traitwire.member.v1.MemberErr"))()
    assert any(detail.Unpack(typed) for detail in details(call))
    assert typed.no_member.id == 99


use(by_grpcio, "grpcio")
use(by_connect, "connect-python")
health = health_pb2_grpc.HealthStub(channel)
assert health.Check(health_pb2.HealthCheckRequest()).status == health_pb2.HealthCheckResponse.SERVING
assert next(health.Watch(health_pb2.HealthCheckRequest())).status == health_pb2.HealthCheckResponse.SERVING
channel.close()
