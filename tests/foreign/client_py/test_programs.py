"""The clients in programs that cancel calls, fork, and run several event loops. `.ci/python` tries three Pythons."""

import asyncio
import gc
import multiprocessing
import os
import random
from contextlib import aclosing
from pathlib import Path

import httpx
import jobs
import pytest

import store

ROUNDS = 10_000
WORKERS = 8
PATIENCE_SECONDS = 120
URL = os.environ["URL_OF_STORE"]


def open_sockets():
    gc.collect()
    return sum(str(file.resolve()).count("socket:") for file in Path("/proc/self/fd").iterdir())


async def turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


async def keep_calling(client):
    while True:
        await client.kv.get(key="cancelled")


async def keep_watching(client):
    while True:
        async with aclosing(client.kv_watch.watch()) as changes:
            await anext(changes)


def test_no_cancellation_is_lost_and_none_leaves_a_connection():
    async def cancel_often(client, seed):
        choices = random.Random(seed)
        for _ in range(ROUNDS // WORKERS):
            task = asyncio.create_task(choices.choice([keep_calling, keep_calling, keep_watching])(client))
            await turns(choices.randrange(40))
            task.cancel()
            if choices.random() < 0.5:
                await turns(choices.randrange(4))
                task.cancel()
            await asyncio.wait([task], timeout=PATIENCE_SECONDS)
            assert task.cancelled()

    async def main():
        before = open_sockets()
        # Some calls are cancelled while they wait for their turn.
        async with store.AsyncClient(URL, concurrency=4, streams=WORKERS, timeout=PATIENCE_SECONDS) as client:
            await asyncio.gather(*(cancel_often(client, seed) for seed in range(WORKERS)))
            while len(asyncio.all_tasks()) > 1:
                await asyncio.sleep(0.01)
            assert open_sockets() - before <= 4 + WORKERS, "only idle connections are left"
            await asyncio.gather(*(client.kv.get(key="cancelled") for _ in range(100)))
        await turns(10)
        assert open_sockets() == before

    asyncio.run(main())


def read_own_key(client, async_client, key):
    async def read_async():
        for _ in range(ROUNDS // 8):
            assert (await async_client.kv.get(key=key))["value"] == key

    for _ in range(ROUNDS // 8):
        assert client.kv.get(key=key)["value"] == key
    asyncio.run(read_async())
    client.close()


def test_each_process_gets_its_own_replies_after_a_fork():
    client = store.Client(URL)
    async_client = store.AsyncClient(URL)
    keys = [f"fork/{os.getpid()}/{number}" for number in range(4)]
    for key in keys:
        client.kv.put(key=key, value=key, version=0)
    asyncio.run(async_client.kv.get(key=keys[0]))
    fork = multiprocessing.get_context("fork")
    children = [fork.Process(target=read_own_key, args=(client, async_client, key)) for key in keys]
    for child in children:
        child.start()
    for child in children:
        child.join()
    assert [child.exitcode for child in children] == [0] * 4
    assert client.kv.get(key=keys[0])["value"] == keys[0]


def test_your_own_http_client_is_refused_after_a_fork_if_it_has_been_used(monkeypatch):
    client = store.Client(URL, http=httpx.Client())
    client.kv.get(key="own")
    monkeypatch.setattr(os, "getpid", lambda: 1)
    with pytest.raises(store.RpcError, match="after the fork") as raised:
        client.kv.put(key="own", value="", version=0)
    assert raised.value.executed == "no"


def test_one_client_serves_several_event_loops():
    async def token():
        await asyncio.sleep(0)
        return "any"

    client = jobs.AsyncClient(os.environ["URL_OF_JOBS"], concurrency=2, token=token)

    async def add_some():
        return await asyncio.gather(*(client.jobs.add(task="print") for _ in range(5)))

    before = open_sockets()
    numbers = sorted(number for _ in range(50) for number in asyncio.run(add_some()))
    assert numbers == list(range(numbers[0], numbers[0] + 250))
    assert open_sockets() - before <= 2, "the connections of closed loops are gone"


def test_a_token_function_that_hangs_ends_with_the_call():
    client = store.AsyncClient(URL, token=lambda: asyncio.Event().wait(), timeout=0.5)
    with pytest.raises(store.RpcError, match="`token` function") as raised:
        asyncio.run(client.kv.put(key="hangs", value="", version=0))
    assert raised.value.executed == "no"


def test_streams_are_bounded_and_a_closed_one_makes_room():
    client = store.Client(URL, streams=1, timeout=None)
    first = client.kv_watch.watch()
    next(first)
    with pytest.raises(store.RpcError, match="option `streams`"):
        next(client.kv_watch.watch())
    first.close()
    assert next(client.kv_watch.watch())
