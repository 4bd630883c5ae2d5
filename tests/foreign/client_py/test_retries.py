"""Both generated clients against scripted nodes, on a clock that jumps whenever they wait.

A case of `retries.json` makes one `call` to the nodes a, b and c, perhaps with a `key`, `headers` and `timeoutMs`. Its
requests get the `answers` in order, and then the last one again. A number among the `lines` of a stream is a pause in
milliseconds. `expect` names parts of the outcome, or a header with its value in each request. `keys` has, for each
request, the number of the first one with its idempotency key. An `answer` with a `cluster` comes from a node whose
cluster has that digit 32 times as its id.
"""

import asyncio
import contextlib
import datetime
import inspect
import json
import math
import pickle
import selectors
import uuid
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest
import replicated

RULES = json.loads((Path(__file__).parents[1] / "retries.json").read_text())
CASES = [pytest.param(case, id=rule) for rule, cases in RULES.items() for case in cases]


class Body(httpx.SyncByteStream, httpx.AsyncByteStream):
    def __init__(self, chunks):
        self.chunks = chunks

    def __iter__(self):
        return self.chunks

    async def __aiter__(self):
        for chunk in self.chunks:
            yield chunk


class Nodes:
    def __init__(self, is_async):
        self.answers = ["reply"]
        self.sent = []
        self.now = 0
        http = (httpx.AsyncClient if is_async else httpx.Client)(transport=httpx.MockTransport(self.answer))
        client = replicated.AsyncClient if is_async else replicated.Client
        self.client = client("https://a, https://b/,https://c", http=http, token=lambda: f"t{len(self.sent)}\n")

    def sleep(self, seconds):
        # A real wait is never too short.
        self.now += seconds + 1e-9

    async def sleep_async(self, seconds):
        self.sleep(seconds)

    def read_for(self, ms, timeout):
        self.sleep(min(ms / 1_000, timeout))
        if ms / 1_000 > timeout:
            raise httpx.ReadTimeout("")

    def answer(self, request):
        self.sent.append(request)
        return self.respond(self.answers[min(len(self.sent), len(self.answers)) - 1], request.extensions["timeout"])

    def respond(self, script: object, timeouts: Mapping[str, float]) -> httpx.Response:
        match script:
            case {"cluster": digit, "answer": answer}:
                response = self.respond(answer, timeouts)
                response.headers["x-traitwire-cluster"] = digit * 32
                return response
            case "cut":
                raise httpx.ReadError("reset")
            case "refused":
                raise httpx.ConnectError("refused")
            case "silent":
                self.read_for(math.inf, timeouts["read"])
            case {"replyAfterMs": ms}:
                self.read_for(ms, timeouts["read"])
            case {"proxy": status, **rest}:
                headers = {"Retry-After": rest.get("retryAfter", "")}
                return httpx.Response(status, text=rest.get("body", "<html>"), headers=headers)
            case {"lines": lines}:
                return httpx.Response(200, stream=Body(self.chunks(lines, timeouts)))
            case {"error": code, "executed": executed, **rest}:
                statement = {"executed": executed, "settled": rest.get("settled", False)}
                body = {"code": code, "message": rest.get("message", ""), "details": [statement]}
                headers = {"Idempotent-Replayed": "true"} if rest.get("replayed") else {}
                return httpx.Response(503 if code == "unavailable" else 400, json=body, headers=headers)
        return httpx.Response(200, text="7")

    def chunks(self, lines, timeouts):
        # httpx also asks only once for the whole body.
        timeout = timeouts["read"]
        for line in lines:
            if isinstance(line, dict):
                yield from (bytes([byte]) for byte in json.dumps(line, ensure_ascii=False).encode() + b"\n")
            else:
                self.read_for(float(line), timeout)

    def header(self, name):
        return [httpx.Headers(request.headers.raw, "latin-1").get(name) for request in self.sent]

    def hosts(self):
        return "".join(request.url.host for request in self.sent)

    def call(self, name, message=1, **options):
        service, _, method = name.partition(".")
        result = getattr(getattr(self.client, service), method.replace(".", "_"))(message, **options)
        if inspect.isasyncgen(result):
            result = collect(result)
        if inspect.iscoroutine(result):
            return asyncio.run(result)
        return list(result) if inspect.isgenerator(result) else result


async def collect(items):
    return [item async for item in items]


@pytest.fixture(params=["blocking", "async"])
def nodes(request, monkeypatch):
    nodes = Nodes(request.param == "async")
    clock = SimpleNamespace(time=lambda: 0, monotonic=lambda: nodes.now, sleep=nodes.sleep)
    monkeypatch.setattr(replicated, "time", clock)
    monkeypatch.setattr(asyncio, "sleep", nodes.sleep_async)
    return nodes


@pytest.mark.parametrize("case", CASES)
def test_the_table(nodes, case):
    nodes.answers = case["answers"]
    options = {"headers": case.get("headers")}
    if "key" in case:
        options["idempotency_key"] = case["key"]
    if "timeoutMs" in case:
        options["timeout"] = float(case["timeoutMs"]) / 1_000
    try:
        found = {"reply": nodes.call(case["call"], **options)}
    except replicated.RpcError as error:
        # Pools of processes send errors that way.
        found = vars(pickle.loads(pickle.dumps(error)))
    keys = nodes.header("Idempotency-Key")
    found["keys"] = [key and keys.index(key) for key in keys]
    found["nodes"] = nodes.hosts()
    # The shortest wait is a millisecond.
    found["elapsedMs"] = pytest.approx(nodes.now * 1_000, abs=1.01)
    assert {name: found.get(name, nodes.header(name)) for name in case["expect"]} == case["expect"]


def test_the_next_call_has_a_new_key_and_the_current_token_and_stays_at_the_node_that_works(nodes):
    nodes.answers = ["cut", "reply"]
    assert [nodes.call("counter.add"), nodes.call("counter.add"), nodes.hosts()] == [7, 7, "abb"]
    assert len(set(nodes.header("Idempotency-Key"))) == 2
    assert nodes.header("Authorization") == ["Bearer t0", "Bearer t1", "Bearer t2"]


def test_calls_with_a_short_timeout_also_leave_a_silent_node(nodes):
    nodes.answers = ["silent", "reply"]
    with pytest.raises(replicated.RpcError, match="deadline_exceeded"):
        nodes.call("counter.add", timeout=0.5)
    assert [nodes.call("counter.add", timeout=0.5), nodes.hosts()] == [7, "ab"]


class JumpingLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock jumps to the next timer whenever all its tasks wait."""

    def __init__(self) -> None:
        self.now = 0.0
        selector = selectors.DefaultSelector()
        selector.select = self.jump
        super().__init__(selector)

    def time(self) -> float:
        return self.now

    def jump(self, timeout: float) -> list[object]:
        self.now += timeout
        return []


def test_after_a_short_outage_behind_a_slow_proxy_all_waiting_calls_return_at_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loop = JumpingLoop()
    monkeypatch.setattr(replicated, "time", SimpleNamespace(time=loop.time, monotonic=loop.time))
    refused_at: list[float] = []

    async def answer(_request: httpx.Request) -> httpx.Response:
        is_down = loop.now < 1
        if is_down:
            refused_at.append(loop.now)
        await asyncio.sleep(0.05)
        return httpx.Response(503, text="<html>") if is_down else httpx.Response(200, text="7")

    async def call_all() -> list[int]:
        http = httpx.AsyncClient(transport=httpx.MockTransport(answer))
        client = replicated.AsyncClient("http://a", http=http, concurrency=256)
        return await asyncio.gather(*(client.counter.add(1) for _ in range(256)))

    with contextlib.closing(loop):
        assert loop.run_until_complete(call_all()) == [7] * 256
    assert loop.now <= 2.5
    assert len(refused_at) <= 256 + 5


def test_a_retry_has_all_items_and_nothing_is_sent_if_they_fail(nodes):
    with pytest.raises(ZeroDivisionError):
        nodes.call("mail.sum", (1 // number for number in (1, 0)))
    nodes.answers = ["refused", "reply"]
    nodes.call("mail.sum", iter([1, 2]))
    assert [request.content for request in nodes.sent] == [b"1\n2\n"] * 2


def test_common_classes_are_converted_and_others_are_named(nodes):
    utc = datetime.timezone.utc  # noqa: UP017, since Python 3.10 has no `datetime.UTC`
    nodes.call("counter.add", [uuid.UUID(int=1), datetime.datetime(2027, 1, 2, tzinfo=utc)])
    assert nodes.sent[0].content == b'["00000000-0000-0000-0000-000000000001","2027-01-02T00:00:00+00:00"]'
    with pytest.raises(TypeError, match="counter.add cannot send a value of the type bytes"):
        nodes.call("counter.add", b"no field takes bytes")


def test_a_long_outage_is_logged_as_a_warning_now_and_then(nodes, caplog):
    nodes.answers = ["refused"]
    with pytest.raises(replicated.RpcError):
        nodes.call("counter.events")
    assert [record.levelname for record in caplog.records] == ["WARNING"] * 4


def test_messages_are_bounded(nodes, monkeypatch):
    monkeypatch.setattr(replicated, "_BYTES_MAX", 20)
    nodes.answers = [{"lines": [{"item": "x" * 20}]}]
    for method, message in [("mail.sum", range(99)), ("counter.add", 1), ("counter.events", 1)]:
        with pytest.raises(replicated.RpcError, match="more than 20 bytes") as raised:
            nodes.call(method, message)
        assert raised.value.executed == ("unknown" if method == "counter.add" else "no")


def test_mistakes_are_named_before_anything_is_sent(nodes):
    for urls in ["", [], "127.0.0.1:7101", ["http://"]]:
        with pytest.raises(ValueError, match="URL"):
            replicated.Client(urls)
    with pytest.raises(FileNotFoundError, match="missing.pem"):
        replicated.Client("https://a", ca="missing.pem")
    with pytest.raises(ValueError, match="with https://"):
        replicated.Client("http://a", ca=__file__)
    with pytest.raises(ValueError, match="its private key"):
        replicated.Client("https://a", cert=__file__)
    with pytest.raises(TypeError, match="`idempotency_key` must be a str"):
        nodes.call("counter.add", idempotency_key=17)
    for key in ["", " a"]:
        with pytest.raises(replicated.RpcError, match="invalid_argument"):
            nodes.call("counter.add", idempotency_key=key)
    assert not nodes.sent


def test_a_call_waits_for_its_turn_only_within_its_time():
    def call_again(request):
        with pytest.raises(replicated.RpcError, match="concurrency") as raised:
            client.mail.send(1, timeout=0.5)
        return httpx.Response(200, json=raised.value.executed)

    client = replicated.Client("http://a", concurrency=1, http=httpx.Client(transport=httpx.MockTransport(call_again)))
    assert [client.mail.send(1), client.mail.send(1)] == ["no", "no"]
