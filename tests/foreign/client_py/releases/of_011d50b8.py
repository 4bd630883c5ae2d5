"""FROZEN: never edit. A program written against the Python clients of the release 011d50b8 (0.1.4).

Its arguments are the URL of an empty store, that of an empty job queue, and one at which nothing listens.
"""

import asyncio
import sys
from collections.abc import Callable
from contextlib import aclosing, closing

import jobs

import store

STORE_URL, JOBS_URL, DEAD_URL = sys.argv[1:]


def failure_of(call: Callable[[], object]) -> store.RpcError:
    try:
        reply = call()
    except store.RpcError as error:
        return error
    raise AssertionError(f"the call has returned {reply}")


def use_keys(client: store.Client) -> None:
    assert client.kv.put(key="größe", value="🦀", version=0)["version"] == 1
    reply: store.GetReply = client.kv.get(key="größe", timeout=60, headers={"x-traitwire-consistency": "stale"})
    assert reply["value"] == "🦀" and reply["err"] is None
    assert client.kv.put(key="größe", value="late", version=7)["err"] is not None

    is_absent: store.Condition = {"key": "once", "absent": True}
    create: store.Operation = {"put": {"key": "once", "value": "1"}}
    for _ in range(2):
        assert client.kv.txn(if_=[is_absent], then=[create], else_=[], idempotency_key="create")["succeeded"]
    assert not client.kv.txn(if_=[is_absent], then=[create])["succeeded"]

    lease = client.kv.lease_grant(ttl_ms=600_000)["lease"]
    client.kv.put(key="leased", value="", version=0, lease=lease)
    client.kv.lease_revoke(lease=lease)
    assert [entry["key"] for entry in client.kv.range(prefix=store.OMITTED)["entries"]] == ["größe", "once"]


def watch_keys(client: store.Client) -> None:
    revision = client.kv.range()["revision"]
    client.kv.delete(key="once", version=1)
    with closing(client.kv_watch.watch(ranges=[{"prefix": "on"}], after=revision)) as stream:
        change = next(change for item in stream for change in item["changes"])
    assert change["key"] == "once" and change["value"] is None


def read_errors(client: store.Client) -> None:
    missing = failure_of(lambda: client.kv.lease_renew(lease=1))
    assert (missing.method, missing.code, missing.status) == ("lease.renew", "not_found", 404)
    assert missing.message and not missing.replayed
    reused = failure_of(lambda: client.kv.txn(idempotency_key="create"))
    assert reused.details[0]["reason"] == "idempotency_key_reused"
    with store.Client(DEAD_URL, timeout=0.5) as alone:
        assert failure_of(lambda: alone.kv.put(key="never", value="", version=0)).executed == "no"


def operate(client: store.Client) -> None:
    assert [member["id"] for member in client.members.list()["members"]] == [1]
    assert client.rsm.status()["leader"] == 1
    assert "Kv.keys" in [field["name"] for field in client.state_reader.tables()["fields"]]


def work(client: jobs.Client) -> None:
    number = client.jobs.add(task="print")
    job: jobs.Job | None = client.jobs.take(seconds=600)
    assert job is not None and job["number"] == number
    for is_replayed in [False, True]:
        try:
            client.jobs.finish(number=number, attempt=9, result="", idempotency_key="wrong attempt")
        except jobs.JobError as error:
            assert (error.error, error.executed, error.replayed) == ("NotYours", "no", is_replayed)
        else:
            raise AssertionError("another attempt has finished the job")
    client.jobs.finish(number=number, attempt=job["attempt"], result="printed")
    assert [tuple(result) for result in client.jobs.outbox()] == [(number, "printed")]
    with closing(client.jobs.open_live()) as counts:
        assert next(counts) == 0


async def add_concurrently() -> None:
    async with jobs.AsyncClient(f"{DEAD_URL},{JOBS_URL}", concurrency=4) as client:
        async with aclosing(client.jobs.events()) as events:
            assert (await anext(events))["events"] == []
            numbers = await asyncio.gather(*(client.jobs.add(task="sort") for _ in range(10)))
            for number in sorted(numbers):
                assert (await anext(events))["events"] == [{"added": number}]
        assert await client.jobs.open() == 10


def main() -> None:
    with store.Client([DEAD_URL, STORE_URL], timeout=60, attempt_timeout=10, headers={"x-shop": "1"}) as client:
        use_keys(client)
        watch_keys(client)
        read_errors(client)
        operate(client)
    with jobs.Client(JOBS_URL, token=lambda: "unused") as queue:
        work(queue)
    asyncio.run(add_concurrently())


main()
