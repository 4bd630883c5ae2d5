"""Runs the callers and proxies of the guide against secured clusters, and kills their nodes.

The arguments are a directory for files and logs, and the number of kills. `.ci/callers` puts all tools on the path.
"""

import os
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import page
from callers import (
    IDLE_SECONDS_MAX,
    Caller,
    JobAdder,
    StoreWriter,
    WithGeneratedKeys,
    WithKeys,
    WithoutKeys,
)
from processes import Cluster, cleanup, run, spawn, wait_until

HERE = Path(__file__).resolve().parent
# Longer than the default read timeout of nginx.
QUIET_SECONDS_MIN = 65
# After this many kills, a client without a replay shows that the test has missed its calls.
KILLS_FOR_A_REPLAY = 50

failures: list[str] = []


def report(name: str, is_ok: bool, text: object) -> None:
    print(f"callers: {name}: {'ok' if is_ok else 'FAILED'}: {text}", flush=True)
    if not is_ok:
        failures.append(name)


def check_go_packages(work: Path, binary: str) -> None:
    directory = work / f"go-{binary}"
    directory.mkdir()
    script = f"env {binary} schema export --grpc . >/dev/null && find * -name '*.proto' | xargs protoc --go_out=."
    output = run(directory, "sh", "-c", f"({script}) 2>&1 | head -n 1").strip()
    given, generated = (len(list(directory.rglob(it))) for it in ("*.proto", "*.pb.go"))
    report(f"protoc --go_out, {binary}", generated == given > 0, f"{generated} of {given} files {output}")


def start_store(directory: Path, size: int = 3) -> Cluster:
    store = Cluster("traitwire", directory, "--admin", size)
    page.write_files(store)
    shutil.copy(HERE.parent / "grpc/without_keys.py", directory)
    run(directory, "traitwire", "schema", "export", "--grpc=proto")
    options = ["-Iproto", "--python_out=.", "--grpc_python_out=.", "traitwire/kv/v1/kv.proto"]
    run(directory, "python", "-m", "grpc_tools.protoc", *options)
    return store


def open_quiet_stream(proxy: str, store: Cluster) -> "subprocess.Popen[str]":
    env = dict(os.environ, NODES=page.start_proxy(proxy, store), TOKEN=store.token)
    log = store.directory / f"watch-{proxy}.log"
    process = spawn(["python", "without_keys.py", "watch"], log, env=env)
    wait_until(f"an item has passed {proxy}", lambda: "item" in log.read_text().splitlines())
    return process


def start_callers(counter: Cluster) -> list[Caller]:
    shutil.copy(HERE / "replays.mjs", counter.directory)
    shutil.copy(HERE.parent / "client_py/replays.py", counter.directory)
    typescript = "node --import ./replays.mjs add.mjs"
    callers = [
        WithKeys("curl", counter, "bash add.sh"),
        WithKeys("python", counter, "python replays.py add.py"),
        WithKeys("grpcio", counter, "python add_grpc.py"),
        WithKeys("typescript", counter, typescript),
        WithGeneratedKeys("typescript-generated-keys", counter, typescript),
        WithKeys("go", counter, "./add"),
        # These hardly rest, so that a leader also dies between the commit of a forwarded command and its reply.
        WithoutKeys("each-node-no-keys", counter, counter.addresses * 2, IDLE_SECONDS_MAX / 10),
    ]
    for proxy in page.PROXIES:
        address = page.start_proxy(proxy, counter)
        callers += [
            WithKeys(f"{proxy}-python", counter, "python replays.py add.py", address),
            WithKeys(f"{proxy}-grpcio", counter, "python add_grpc.py", address),
            WithoutKeys(f"{proxy}-no-keys", counter, [address] * 3, IDLE_SECONDS_MAX),
        ]
    return callers


def start_job_adders(jobs: Cluster) -> list[JobAdder]:
    page.write_files(jobs)
    shutil.copytree(HERE.parent / "client_py", jobs.directory, dirs_exist_ok=True)
    run(jobs.directory, "jobs", "schema", "export", "--python=jobs_client.py")
    routes = {"direct": ""} | {proxy: page.start_proxy(proxy, jobs) for proxy in page.PROXIES}
    return [
        JobAdder(f"{route}-python-{mode}-events", jobs, "python replays.py add_jobs.py", address)
        for route, address in routes.items()
        for mode in ("blocking", "async")
    ]


def check_jobs(jobs: Cluster, adders: list[JobAdder]) -> None:
    numbers = sorted(number for adder in adders for number in adder.numbers())
    count = jobs.call("jobs.open", {})
    report("each job was added once", numbers == list(range(1, count + 1)), f"{len(numbers)} replies, {count} jobs")


def kill_nodes(clusters: list[Cluster], callers: list[Caller], kills: int) -> None:
    with ThreadPoolExecutor() as pool:
        for turn in range(kills):
            for caller in callers:
                for event in caller.progress:
                    event.clear()
            for caller in callers:
                wait_until(f"{caller.name} gets replies", caller.has_progressed)
            list(pool.map(Cluster.kill_and_restart, clusters, [turn] * len(clusters)))
    print(f"callers: killed {kills - kills // 2} leaders and {kills // 2} followers in each cluster")


def check_caller(caller: Caller, kills: int) -> None:
    stopped_early = caller.join()
    figures, violations = caller.results()
    if stopped_early:
        violations["stopped early"] = stopped_early
    is_missed = kills >= KILLS_FOR_A_REPLAY and figures.get("replays") == 0
    text = ", ".join(f"{name} {count}" for name, count in (figures | violations).items())
    report(caller.name, not is_missed and not any(violations.values()), text)


def main(work: Path, kills: int) -> None:
    # A kill or an election could close the streams, so they have their own node.
    quiet = start_store(work / "quiet", size=1)
    streams = {proxy: open_quiet_stream(proxy, quiet) for proxy in page.PROXIES}
    opened = time.monotonic()
    for binary in ("traitwire", "counter", "jobs"):
        check_go_packages(work, binary)
    printed = page.run_typescript_worker(work / "typescript")
    report("the worker of the TypeScript page", printed == "finished 1\n", printed.strip())

    counter, store = Cluster("counter", work / "counter", "--command"), start_store(work / "store")
    page.write_files(counter)
    replies = page.run_commands(counter)
    report("the commands of the page", replies == ["1", "1 true", "1", "1 true", "1 true", "1"], replies)

    jobs = Cluster("jobs", work / "jobs", "--command")
    adders = start_job_adders(jobs)
    callers = [*start_callers(counter), *adders]
    callers += [StoreWriter(f"grpcio-{it}-no-keys", store, f"python without_keys.py {it}") for it in ("txn", "put")]
    kill_nodes([counter, store, jobs], callers, kills)
    for caller in callers:
        caller.stopping.set()
    for caller in callers:
        check_caller(caller, kills)
    check_jobs(jobs, adders)

    time.sleep(max(0, opened + QUIET_SECONDS_MIN - time.monotonic()))
    for proxy, stream in streams.items():
        report(f"a quiet stream through {proxy}", stream.poll() is None, f"after {time.monotonic() - opened:.0f} s")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with cleanup:
        main(Path(sys.argv[1]), int(sys.argv[2]))
    sys.exit(f"callers: {len(failures)} checks have failed; the logs are in {sys.argv[1]}" if failures else 0)
