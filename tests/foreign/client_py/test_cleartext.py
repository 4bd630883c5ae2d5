"""Both generated clients keep a token from leaving this machine without TLS. A mock takes the place of the network."""

import asyncio
import inspect
from typing import Any

import httpx
import pytest
import replicated

EXPOSED = ["http://kv.example", "HTTP://10.0.0.1:7101", "http://127.0.0.1.example", "http://localhost@kv.example"]
PRIVATE = ["https://kv.example", "http://LocalHost", "http://127.9.9.9", "http://[::1]:1", "http://[::ffff:127.0.0.1]"]
CREDENTIALS: list[dict[str, Any]] = [{"token": "sesame"}, {"headers": {"Authorization": "Bearer sesame"}}]


class Server:
    def __init__(self, is_async: bool) -> None:
        self.is_async = is_async
        self.requests = 0

    def answer(self, request: httpx.Request) -> httpx.Response:
        self.requests += 1
        return httpx.Response(200, json=7)

    def call(self, url: str, **options: Any) -> object:
        http = (httpx.AsyncClient if self.is_async else httpx.Client)(transport=httpx.MockTransport(self.answer))
        client = (replicated.AsyncClient if self.is_async else replicated.Client)(url, http=http, **options)
        reply = client.counter.add(1)
        return asyncio.run(reply) if inspect.iscoroutine(reply) else reply


@pytest.fixture(params=[False, True], ids=["blocking", "async"])
def server(request: pytest.FixtureRequest) -> Server:
    return Server(request.param)


@pytest.mark.parametrize("credentials", CREDENTIALS)
@pytest.mark.parametrize("url", EXPOSED)
def test_a_token_goes_to_another_machine_in_clear_only_if_told(
    server: Server, url: str, credentials: dict[str, Any]
) -> None:
    with pytest.raises(replicated.RpcError, match="`insecure=True`") as raised:
        server.call(url, **credentials)
    assert (raised.value.code, raised.value.executed, server.requests) == ("failed_precondition", "no", 0)
    assert server.call(url, insecure=True, **credentials) == 7
    assert server.call(url) == 7


@pytest.mark.parametrize("url", PRIVATE)
def test_tls_and_this_machine_get_the_token(server: Server, url: str) -> None:
    assert server.call(url, token="sesame") == 7
