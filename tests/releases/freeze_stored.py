#!/usr/bin/env python3
"""Lets a release write one case of `fixtures/COMMIT/stored/`, and records what that release reads in it."""

import argparse
import json
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from freeze import (
    ENVIRONMENT,
    HERE,
    Call,
    Release,
    ask,
    compared_index,
    install,
    leader,
    node_urls,
    record,
    record_reply,
    send,
    until,
)

URL = node_urls(1)[0]
NO_SNAPSHOTS = "--snapshot-log-bytes=0"
ALARM_READS: list[Call] = [(f"alarms.{query}", {}) for query in ["rung", "volumes", "shared"]]


def wait_for_check() -> None:
    """Waits until the log has a consistency check of all calls, at which a node that replays them wrongly exits."""
    end = ask(URL, "rsm.status")["last_log_index"]
    until("a consistency check", lambda: compared_index(URL) > end)


def ring(*names: str) -> None:
    """Sets timers, and waits until the last one has run."""
    ask(URL, "alarms.set", names=names)
    until("the timers", lambda: names[-1] in (send(URL, ALARM_READS[0])[1] or []))


def finish_alarms(alarms: Release, name: str, calls: list[Call]) -> None:
    """Packs the directory, and records what the release answers after it has replayed the log."""
    assert not any((alarms.work / name / "1").glob("snap*")), "the calls are not only in the log"
    alarms.pack(name)
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        for call in calls:
            status, reply = send(URL, call)
            record_reply(alarms.out / f"{name}.jsonl", call, reply if status == 200 else {}, "call", status)
        record(alarms.out / f"{name}.jsonl", URL, [*ALARM_READS, ("alarms.invite", {"name": "last"})])


def freeze_panicked_timer(alarms: Release, name: str) -> None:
    """Under `rsm` 3, a timer that panics is dropped. Later versions keep it as failed."""
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        ring("faulty", "later")
        wait_for_check()
    assert b'"void":{' in alarms.log(name, 1), "the log has not aborted the timer"
    finish_alarms(alarms, name, [])


def freeze_skipped_timer(alarms: Release, name: str) -> None:
    """Under `rsm` 3, a timer whose entry is skipped stays, and a later entry runs it. Later versions drop it."""
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        # The next check must not cover the timer, or the node would refuse to skip it.
        ask(URL, "alarms.invite", name="ada")
        wait_for_check()
        ring("skipped")
    # Without its record of replies, the node is as if it had exited at the timer.
    (alarms.work / name / "1/answers.json").unlink()
    segment = (alarms.work / name / "1/wal-0000000000000001.log").read_bytes()
    records = map(json.loads, alarms.run("debug", "wal", f"{name}/1", "--json").splitlines())
    commands = [entry for entry in records if entry.get("kind") == "command"]
    (timer,) = [entry for entry in commands if b'"timer"' in segment[entry["offset"] :][: entry["bytes"]]]
    alarms.run("debug", "recover", f"{name}/1", f"--skip-entry={timer['index']}")
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        ring("then")
        wait_for_check()
        assert ask(URL, "alarms.rung") == ["skipped", "then"]
    finish_alarms(alarms, name, [])


def freeze_backdated_timer(alarms: Release, name: str) -> None:
    """Under `rsm` 4, a timer that another sets to the past runs before those that are due. Later it runs after them."""
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        ring("backdating", "due")
        wait_for_check()
        assert ask(URL, "alarms.rung") == ["backdating", "backdated", "due"]
    finish_alarms(alarms, name, [])


def freeze_timer_with_none(alarms: Release, name: str) -> None:
    """Up to `rsm` 5, a timer that is set with `None` gets the default of its parameter. Later it gets `None`."""
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        ring("quiet")
        wait_for_check()
        assert ask(URL, "alarms.volumes") == [3]
    finish_alarms(alarms, name, [])


def freeze_refused_key(alarms: Release, name: str) -> None:
    """Under `rsm` 4, a command that is refused for earlier panics uses up its idempotency key. Later a retry runs."""
    share = ("alarms.share", {"cents": 100})
    keyed: Call = (*share, "refused")
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        until("a refusal", lambda: "is refused" in send(URL, share)[1]["message"])
        assert "is refused" in send(URL, keyed)[1]["message"], "the refusal has ended too early: try again"
        ask(URL, "alarms.invite", name="ada")
        until("the end of the refusal", lambda: send(URL, share)[0] == 200)
        # Without the key, this would succeed now.
        assert send(URL, keyed)[0] != 200
        wait_for_check()
    finish_alarms(alarms, name, [keyed])


def freeze_ignored_field(alarms: Release, name: str) -> None:
    """Under `rsm` 4, the fingerprint of an idempotency key covers the text of the call, with fields that it ignores."""
    calls: list[Call] = [
        ("alarms.invite", {"name": "ada", "trace": 1}, "ignored field"),
        ("alarms.invite", "bob", "bare value"),
        ("alarms.invite", {"name": "cy"}, "plain"),
    ]
    with alarms.nodes(name, 1, NO_SNAPSHOTS):
        leader([URL])
        assert [send(URL, call) for call in calls] == [(200, 1), (200, 2), (200, 3)]
        assert send(URL, ("alarms.invite", {"name": "ada"}, "ignored field"))[0] != 200
        wait_for_check()
    finish_alarms(alarms, name, calls)


def timers(errands: Release) -> list[Any]:
    return [json.loads(line) for line in errands.run("state", "timers", f"--endpoints={URL}").splitlines()]


def paused_timers(errands: Release) -> int:
    return sum("paused" in timer and "task" not in timer for timer in timers(errands))


def start_errands(errands: Release, place: str) -> None:
    """Starts tasks that end in every way, and waits until nothing more happens to them."""
    names_by_task = {
        "fetch": ["fine", "declined", "flaky", "silent", "early"],
        "probe": ["down and unknown"],
        "notify": ["down for good", "declined for good"],
    }
    for task, names in names_by_task.items():
        for name in names:
            ask(URL, f"errands.start_{task}", name=f"{name} in the {place}")

    def have_come_to_rest() -> bool:
        own = [timer for timer in timers(errands) if timer["key"].endswith(place)]
        failed = [timer for timer in own if timer["failed"]]
        has_flaky_failed = any(timer["key"].startswith("flaky") and timer["task"]["failures"] == 2 for timer in own)
        return len(own) == 5 and len(failed) == 3 and has_flaky_failed

    until("the tasks", have_come_to_rest)


def freeze_errands(errands: Release, name: str) -> None:
    """Writes tasks that are pending, have failed attempts, have failed for good or are paused, and paused timers."""
    endpoints = f"--endpoints={URL}"
    with errands.nodes(name, 1, "--worker=unreliable", "--snapshot-log-bytes=1", "--snapshot-ratio=0"):
        leader([URL])
        start_errands(errands, "snapshot")
        errands.run("method", "pause", "errands.ring", "--reason=paused in the snapshot", endpoints)
        ask(URL, "errands.start_ring", name="paused before the snapshot")
        until("the paused timer", lambda: paused_timers(errands) == 1)
        end = ask(URL, "rsm.status")["last_log_index"]
        until("a snapshot", lambda: ask(URL, "rsm.status")["snapshot_index"] >= end)

    with errands.nodes(name, 1, "--worker=unreliable", NO_SNAPSHOTS):
        leader([URL])
        start_errands(errands, "log")
        errands.run("method", "pause", "errands.probe", "--reason=paused in the log", endpoints)
        ask(URL, "errands.start_probe", name="paused task")
        ask(URL, "errands.start_ring", name="paused timer")
        until("the paused timers", lambda: paused_timers(errands) == 2)
        wait_for_check()
        errands.run("backup", endpoints, f"--out={errands.out}/{name}.backup")
    log = errands.log(name, 1)
    assert all(word in log for word in [b'"hold":{', b'"attempts":[', b'"nonce":'])
    errands.pack(name)

    with errands.nodes(name, 1, "--worker=silent"):
        leader([URL])
        stored = {"timers": timers(errands), "done": ask(URL, "errands.done")}
    with errands.nodes(name, 1, "--worker=reliable"):
        leader([URL])
        ask(URL, "errands.open")
        errands.run("method", "resume", "--all", endpoints)
        errands.run("debug", "retry-timers", endpoints)
        until("the end of all tasks", lambda: not timers(errands))
        stored["done_in_the_end"] = ask(URL, "errands.done")
    (errands.out / f"{name}.json").write_text(json.dumps(stored, indent=2) + "\n")

    recording = ENVIRONMENT | {"TRAITWIRE_TEST_RECORD": "1"}
    subprocess.run([errands.program, "history"], cwd=errands.out, env=recording, check=True)


def freeze_persisted_log(log: Release, name: str) -> None:
    """Writes a `state.json` with a term, a vote and entries, beside a snapshot."""
    command = ["--id=1", f"--listen={URL.removeprefix('http://')}", f"--data={name}/1", "--trailing-entries=1"]
    with log.started(*command, "--snapshot-every=5"):
        until("a leader", lambda: ask(URL, "log.state")["leads"])
        for value in ["größe 🦀", 7, [True], {"nested": [1.5]}, 'a "quote"', "in the log", "the last"]:
            index = send(URL, ("log.append", value))[1]["index"]
            until("the record", lambda: ask(URL, "log.state")["applied_index"] >= index)  # noqa: B023
        until("a snapshot", lambda: ask(URL, "log.state")["base_index"] > 0)
    assert "the last" in (log.work / name / "1/state.json").read_text()
    log.pack(name)
    with log.started(*command):
        until("the records", lambda: ask(URL, "log.state")["applied_index"] >= index)
        record(log.out / f"{name}.jsonl", URL, [("log.get", place) for place in range(1, index + 1)])


# Each case has the release that writes it, the binary, and the function.
CASES: dict[str, tuple[str, str, Callable[[Release, str], None]]] = {
    "persisted-log": ("e682fa9", "persisted_log", freeze_persisted_log),
    "panicked-timer": ("d3403db9", "alarms", freeze_panicked_timer),
    "skipped-timer": ("d3403db9", "alarms", freeze_skipped_timer),
    "backdated-timer": ("b6070811", "alarms", freeze_backdated_timer),
    "timer-with-none": ("b6070811", "alarms", freeze_timer_with_none),
    "refused-key": ("b6070811", "alarms", freeze_refused_key),
    "ignored-field": ("b6070811", "alarms", freeze_ignored_field),
    "errands": ("1c811672", "errands", freeze_errands),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("case", choices=CASES)
    name = parser.parse_args().case
    commit, binary, freeze = CASES[name]
    out = HERE / "fixtures" / commit / "stored"
    if (out / f"{name}.tar.gz").exists():
        parser.error(f"{out} has {name} already")
    out.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        freeze(Release(install(commit, binary, Path(work)), Path(work), out), name)


if __name__ == "__main__":
    main()
