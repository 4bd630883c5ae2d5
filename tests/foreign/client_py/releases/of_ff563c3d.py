"""FROZEN: never edit. A program written against the Python clients of the release ff563c3d (0.1.5).

Its arguments are the URL of an empty store, that of an empty job queue, and one at which nothing listens.
"""

import asyncio
import logging
import os
import sys
from collections.abc import Callable
from contextlib import closing

import jobs

import store

STORE_URL, JOBS_URL, DEAD_URL = sys.argv[1:]


class Records(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.levels: list[int] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.levels.append(record.levelno)


def failure_of(call: Callable[[], object]) -> store.RpcError:
    try:
        reply = call()
    except store.RpcError as error:
        return error
    raise AssertionError(f"the call has returned {reply}")


def log_retries() -> None:
    records = Records()
    logger = logging.getLogger("store")
    logger.setLevel(logging.INFO)
    logger.addHandler(records)
    with store.Client([DEAD_URL, STORE_URL], timeout=None) as client:
        assert client.kv.put(key="retried", value="", version=0)["version"] == 1
    logger.removeHandler(records)
    assert logging.INFO in records.levels


def pause_a_command(client: store.Client) -> None:
    client.rsm.pause(method="delete", reason="taking stock")
    refusal = failure_of(lambda: client.kv.delete(key="retried", version=1))
    assert (refusal.code, refusal.executed) == ("failed_precondition", "no")
    assert "taking stock" in refusal.message
    client.rsm.pause(method="delete", reason=None)
    assert client.kv.delete(key="retried", version=1)["err"] is None


def read_the_log(client: store.Client) -> None:
    applied = client.rsm.status()["applied_index"]
    with closing(client.backup.log(after=0, follow=False)) as stream:
        chunks: list[store.LogChunk] = list(stream)
    assert chunks[-1]["last"] >= applied
    client.backup.confirm_log()


def limit_streams() -> None:
    with jobs.Client(JOBS_URL, timeout=60, streams=1) as client, closing(client.jobs.open_live()) as first:
        assert next(first) == 0
        try:
            next(client.jobs.open_live())
        except jobs.RpcError as error:
            assert error.executed == "no"
        else:
            raise AssertionError("a second stream has opened")


def call_after_a_fork() -> None:
    with jobs.Client(JOBS_URL, timeout=60) as client:
        assert client.jobs.add(task="before") == 1
        child = os.fork()
        if child == 0:
            # The child must not return into the parent's code, whatever its call does.
            number = None
            try:
                number = client.jobs.add(task="in the child")
            finally:
                os._exit(0 if number == 2 else 1)
        assert os.waitpid(child, 0)[1] == 0
        assert client.jobs.add(task="after") == 3


def call_from_two_event_loops() -> None:
    tokens: list[str] = []

    async def token() -> str:
        tokens.append("unused")
        return tokens[-1]

    client = jobs.AsyncClient(JOBS_URL, token=token, timeout=60)

    async def count_and_close() -> int:
        async with client:
            return await client.jobs.open()

    assert asyncio.run(client.jobs.open()) == 3
    assert asyncio.run(count_and_close()) == 3
    assert len(tokens) >= 2


def main() -> None:
    log_retries()
    with store.Client(STORE_URL, timeout=60) as client:
        pause_a_command(client)
        read_the_log(client)
    limit_streams()
    call_after_a_fork()
    call_from_two_event_loops()


main()
