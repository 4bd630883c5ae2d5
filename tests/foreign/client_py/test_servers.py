"""The clients that live servers have served, against those servers. `.ci/python` starts them."""

import asyncio
import base64
import inspect
import json
import os
import socket
import subprocess
import sys
import threading
from pathlib import Path

import every_shape
import interop
import jobs
import pytest

import store

MESSAGES = json.loads((Path(__file__).parents[1] / "shapes.json").read_text())


def url(module):
    return os.environ[f"URL_OF_{module.__name__.upper()}"]


def test_every_shape_comes_back_and_fits_its_type(tmp_path):
    """Writes each message as a literal, so that mypy compares it with the parameters."""
    shape = every_shape.Client(url(every_shape)).shape
    lines = ["import every_shape", f"shape = every_shape.Client({url(every_shape)!r}).shape", "replies: list[object] = []"]
    for method, messages in MESSAGES.items():
        for message in messages:
            arguments = repr(message)
            if "message" not in inspect.signature(getattr(shape, method)).parameters:
                arguments = ", ".join(f"{name.replace('-', '_')}={value!r}" for name, value in message.items())
            arguments = arguments.replace("pair=[1, 'two']", "pair=(1, 'two')").replace("r': [1, 2]", "r': (1, 2)")
            lines += [f"replies.append(shape.{method}({arguments}))", f"assert replies.pop() == {message!r}"]
    # mypy reports an `ignore` that it does not need.
    lines += [
        "def mistakes() -> None:",
        "    shape.tree(value=1)  # type: ignore[call-arg]",
        "    shape.color('green')  # type: ignore[arg-type]",
        "    shape.flat(id='a', x=1, y=2)['z']  # type: ignore[typeddict-item]",
    ]
    program = tmp_path / "shapes.py"
    program.write_text("\n".join(lines))
    subprocess.run([sys.executable, program], check=True)
    subprocess.run([sys.executable, "-m", "mypy", "--strict", program], check=True)


def test_defaults_and_errors():
    with every_shape.Client(url(every_shape)) as client:
        assert [client.shape.touch(), client.shape.repeat(text="ab")] == [None, "abab"]
        with pytest.raises(every_shape.RpcError) as raised:
            client.shape.divide(dividend=7, divisor=3)
        assert (raised.value.code, raised.value.error) == ("failed_precondition", {"Remainder": {"remainder": 1}})


def test_a_typed_error_is_an_exception_of_its_own_and_says_if_it_is_replayed():
    with jobs.Client(url(jobs)) as client:
        for is_replayed in (False, True):
            with pytest.raises(jobs.JobError) as raised:
                client.jobs.finish(number=2**64 - 1, attempt=1, result="", idempotency_key="finish")
            assert (raised.value.error, raised.value.executed, raised.value.replayed) == ("NotOpen", "no", is_replayed)
        with pytest.raises(jobs.RpcError, match="that earlier command has run") as raised:
            client.jobs.add(task="", idempotency_key="finish")
        assert (raised.type, raised.value.details[0]["reason"]) == (jobs.RpcError, "idempotency_key_reused")


def test_many_tasks_share_a_client_and_each_has_its_event():
    async def main():
        # The last call waits for all others within its timeout, which on a slow machine takes longer than the default.
        async with jobs.AsyncClient(url(jobs), timeout=600) as client:
            events = client.jobs.events()
            assert (await anext(events))["events"] == []
            numbers = await asyncio.gather(*(client.jobs.add(task="print") for _ in range(2_000)))
            assert [(await anext(events))["events"][0]["added"] for _ in numbers] == sorted(set(numbers))
            await events.aclose()

    asyncio.run(main())


def test_a_large_value_passes_a_node_that_never_answers():
    value = "ü\u2028" * 500_000
    with socket.create_server(("127.0.0.1", 0)) as silent:
        urls = [f"http://127.0.0.1:{silent.getsockname()[1]}", url(store)]
        with store.Client(urls, attempt_timeout=0.5) as client:
            assert client.kv.put(key="large", value=value, version=0)["version"] == 1
            assert client.kv.get(key="large")["value"] == value


def test_a_quiet_stream_outlives_the_time_for_its_beginning():
    """httpx must ask for the timeout of the body only after the headers. Otherwise the stream would reconnect."""
    attempts = []
    with jobs.Client(url(jobs), token=lambda: attempts.append(1), attempt_timeout=1) as client:
        events = client.jobs.events()
        next(events)
        attempts.clear()
        threading.Timer(3, lambda: jobs.Client(url(jobs)).jobs.add(task="late")).start()
        assert next(events)["events"] and not attempts
        events.close()


def test_bytes_are_sent_as_their_field_reads_them():
    with interop.Client(url(interop)) as client:
        assert client.test_service.streaming_input_call([{"payload": {"body": b"\xff\x00\x01"}}]) == 3


def test_streams_go_both_ways():
    async def main():
        async with interop.AsyncClient(url(interop)) as client:
            service = client.test_service
            return await service.streaming_input_call(service.full_duplex_call([{"sizes": [[3], [2]]}]))

    assert asyncio.run(main()) == 5
    with interop.Client(url(interop)) as client:
        wishes = [{"sizes": [[3]]}, {"sizes": [[1]], "status": {"code": 2, "message": "no more"}}]
        replies = client.test_service.full_duplex_call(wishes)
        assert len(base64.b64decode(next(replies)["payload"]["body"])) == 3
        with pytest.raises(interop.RpcError, match="no more"):
            next(replies)
