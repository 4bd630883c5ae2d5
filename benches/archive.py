"""Measures the archive: what it costs a cluster, how much it lacks after a loss, and how fast it replays.

Usage: python3 benches/archive.py TRAITWIRE JOBS, with the paths of two optimized binaries. It needs wrk.
"""

import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from pathlib import Path

FIRST_PORT = 7301
ROUNDS = int(os.environ.get("ROUNDS", "7"))
PUT_SECONDS = 3
# The large archive has ten times as many seconds of calls as the small one.
ADD_SECONDS = 3
ADD_SCRIPT = """wrk.method = "POST"; wrk.body = '{"task":"print this"}'"""

Process = subprocess.Popen[bytes]


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, check=False, capture_output=True).returncode == 0


@contextmanager
def running(*command: str | Path) -> Iterator[Process]:
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def urls(count: int) -> list[str]:
    return [f"http://127.0.0.1:{FIRST_PORT + place}" for place in range(count)]


@contextmanager
def cluster(binary: str, count: int) -> Iterator[list[Process]]:
    peers = ",".join(f"{place + 1}={url}" for place, url in enumerate(urls(count)))
    with tempfile.TemporaryDirectory() as data, ExitStack() as stack:
        nodes = []
        for place, url in enumerate(urls(count)):
            options = ["--id", str(place + 1), "--listen", url.removeprefix("http://"), "--data", f"{data}/{place}"]
            nodes.append(stack.enter_context(running(binary, "serve", "--peers", peers, *options)))
        while not succeeds(binary, "status", "--strict", "--endpoints", ",".join(urls(count))):
            time.sleep(0.2)
        yield nodes


@contextmanager
def archiver(binary: str, count: int, archive: Path) -> Iterator[Process]:
    with running(binary, "backup", "--follow", "--out", archive, "--endpoints", ",".join(urls(count))) as process:
        while not any(archive.glob("*.backup")):
            time.sleep(0.1)
        yield process


def peak_mib(process: Process) -> int:
    found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
    assert found is not None
    return int(found[1]) // 1024


def put_command(store: str, seconds: int) -> list[str]:
    options = f"--op put --concurrency 256 --rounds 1 --seconds {seconds} --json"
    return [store, "bench", "kv", "--endpoints", ",".join(urls(3)), *options.split()]


def put_rate(store: str) -> float:
    return float(json.loads(run(*put_command(store, PUT_SECONDS)).splitlines()[-1])["ops_per_s"])


def measure_cost(store: str, has_own_core: bool) -> None:
    """With a core of its own, the archiver is as on another machine. The nodes and their callers share the rest."""
    all_cores = os.sched_getaffinity(0)
    archiver_cores = {max(all_cores)} if has_own_core else all_cores
    os.sched_setaffinity(0, all_cores - archiver_cores if has_own_core else all_cores)
    ratios = []
    peaks = []
    with cluster(store, 3):
        put_rate(store)
        before = put_rate(store)
        for _ in range(ROUNDS):
            with tempfile.TemporaryDirectory() as archive, archiver(store, 3, Path(archive)) as process:
                os.sched_setaffinity(process.pid, archiver_cores)
                rate = put_rate(store)
                peaks.append(peak_mib(process))
            after = put_rate(store)
            ratios.append(rate / statistics.mean([before, after]))
            before = after
    os.sched_setaffinity(0, all_cores)
    where = "a core of its own" if has_own_core else "the cores of the nodes"
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"puts with an archiver on {where}: {statistics.median(ratios):.3f} of those without ({spread})")
    print(f"the archiver: at most {max(peaks)} MiB")


def measure_loss(store: str) -> None:
    missing = []
    for round_number in range(ROUNDS):
        with cluster(store, 3) as nodes, tempfile.TemporaryDirectory() as archive:
            with archiver(store, 3, Path(archive)) as process, running(*put_command(store, 60)):
                time.sleep(4 + 2 * round_number / ROUNDS)
                # The archiver is lost at the same moment, with what it has not saved.
                for lost in [*nodes, process]:
                    lost.kill()
                lost_at = time.time()
            last = json.loads(run(store, "backup", "verify", archive, "--json"))["spans"][-1]["last"]["date"]
            missing.append(lost_at - datetime.fromisoformat(last).timestamp())
    print(f"missing after all processes are lost: {min(missing):.1f} to {max(missing):.1f} s")


def measure_replay(jobs: str, seconds: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        archive = Path(directory)
        (archive / "add.lua").write_text(ADD_SCRIPT)
        with cluster(jobs, 1), archiver(jobs, 1, archive) as process:
            load = run("wrk", "-t1", "-c256", f"-d{seconds}", "-s", archive / "add.lua", f"{urls(1)[0]}/jobs.add")
            archiver_mib = peak_mib(process)
            process.terminate()
            process.wait()
        accepted = float(load.split("Requests/sec:")[1].split()[0])
        began = time.monotonic()
        replay = subprocess.Popen([jobs, "replay", archive, "--json"], stdout=subprocess.PIPE)
        _, _, usage = os.wait4(replay.pid, 0)
        took = time.monotonic() - began
        assert replay.stdout is not None
        calls = json.load(replay.stdout)["calls"]
    print(
        f"replay of {calls:,} calls: {took:.2f} s, {calls / took / accepted:.1f} times the node's {accepted:,.0f} a "
        f"second, in {usage.ru_maxrss // 1024} MiB; the archiver took {archiver_mib} MiB"
    )


def measure_frozen_node(store: str) -> None:
    """The frozen node is listed first. It may be the leader, so that an election adds to the first command."""
    commands = ["status", "member list", "state tables", "state export", "log", "kv list", "backup --out -"]
    with cluster(store, 3) as nodes:
        times = []
        for is_frozen in [False, True]:
            if is_frozen:
                nodes[0].send_signal(signal.SIGSTOP)
            for command in commands:
                began = time.monotonic()
                succeeds(store, *command.split(), "--endpoints", ",".join(urls(3)))
                times.append(time.monotonic() - began)
    for command, usual, frozen in zip(commands, times, times[len(commands):]):
        print(f"`{command}` with a frozen node: {frozen - usual:+.1f} s")


def main() -> None:
    store, jobs = sys.argv[1:]
    measure_cost(store, has_own_core=True)
    measure_cost(store, has_own_core=False)
    measure_loss(store)
    measure_replay(jobs, ADD_SECONDS)
    measure_replay(jobs, 10 * ADD_SECONDS)
    measure_frozen_node(store)


if __name__ == "__main__":
    main()
