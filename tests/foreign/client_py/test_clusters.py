"""A client stays with its cluster when its URL comes to lead to another one."""

import asyncio
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from nodes import new_node

import store

BINARY = os.environ["PATH_OF_STORE"]
PATIENCE_SECONDS = 120
REFUSAL = "the client has used the cluster [0-9a-f]{32}.* restart the client"


class Clock:
    """Jumps when the client pauses between attempts, so that no test waits for a deadline."""

    def __init__(self) -> None:
        self.now = 0.0

    def time(self) -> float:
        return self.now

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += PATIENCE_SECONDS / 8


class Address:
    """Makes the URL of the first node lead to the second, once `is_replaced` is set."""

    def __init__(self, first: str, second: str) -> None:
        self.first = first
        self.second = second
        self.is_replaced = False

    def redirect(self, request: httpx.Request) -> None:
        if self.is_replaced and str(request.url).startswith(f"{self.first}/"):
            request.url = httpx.URL(self.second + request.url.path)

    def client(self, *more_urls: str) -> store.Client:
        http = httpx.Client(event_hooks={"request": [self.redirect]})
        return store.Client([self.first, *more_urls], http=http, timeout=PATIENCE_SECONDS)


@pytest.fixture
def address(tmp_path: Path) -> Iterator[Address]:
    with new_node(BINARY, tmp_path / "first") as first, new_node(BINARY, tmp_path / "second") as second:
        for url in (first, second):
            with store.Client(url, timeout=PATIENCE_SECONDS) as client:
                client.kv.put(key="url", value=url, version=0)
        yield Address(first, second)


def test_another_cluster_runs_no_call_and_a_dead_node_does_not_hide_it(
    address: Address, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket() as dead:
        # A port that is bound refuses connections until it listens.
        dead.bind(("127.0.0.1", 0))
        client = address.client(f"http://127.0.0.1:{dead.getsockname()[1]}")
        assert client.kv.get(key="url")["value"] == address.first
        address.is_replaced = True
        with monkeypatch.context() as patch:
            patch.setattr(store, "time", Clock())
            with pytest.raises(store.RpcError, match=REFUSAL) as refusal:
                client.kv.put(key="lost", value="", version=0)
            with pytest.raises(store.RpcError, match=REFUSAL):
                next(client.kv_watch.watch())
    assert refusal.value.executed == "no"
    assert address.client().kv.get(key="lost")["err"] == "NoKey"


def test_a_client_that_has_only_streamed_passes_over_another_cluster(address: Address) -> None:
    own = address.first.replace("127.0.0.1", "localhost")
    client = address.client(own)
    next(client.kv_watch.watch())
    address.is_replaced = True
    assert client.kv.get(key="url")["value"] == address.first


def test_of_two_first_calls_in_different_clusters_one_fails_and_may_have_run(address: Address) -> None:
    async def main() -> list[object]:
        urls = [address.first, address.second]
        are_both_sent = asyncio.Event()

        async def split(request: httpx.Request) -> None:
            request.url = httpx.URL(urls.pop() + request.url.path)
            if not urls:
                are_both_sent.set()
            await are_both_sent.wait()

        http = httpx.AsyncClient(event_hooks={"request": [split]})
        async with store.AsyncClient(address.first, http=http, attempt_timeout=PATIENCE_SECONDS) as client:
            calls = [client.kv.put(key="twice", value="", version=0, timeout=PATIENCE_SECONDS) for _ in range(2)]
            return list(await asyncio.gather(*calls, return_exceptions=True))

    errors = [outcome for outcome in asyncio.run(main()) if isinstance(outcome, store.RpcError)]
    assert [(error.code, error.executed) for error in errors] == [("failed_precondition", "unknown")]
