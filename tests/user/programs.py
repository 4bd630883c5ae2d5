#!/usr/bin/env python3
"""Builds, tests and runs the frozen programs of the last release's guide with today's crates. See README.md."""

import argparse
import json
import os
import re
import select
import shutil
import socket
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
FROZEN = HERE / "fixtures"
PATCHES = HERE / "patches"
PATIENCE_SECONDS = 60
# For a build, or for all tests of the programs.
CARGO_SECONDS_MAX = 2400

# A method and its arguments, and perhaps an option of `call`.
Call = tuple[str, Any] | tuple[str, Any, str]

DEPOSIT: Call = ("wallet.deposit", {"account": "ada", "cents": 1000}, "--idempotency-key=deposit-1")
# The deposit comes first: if its key were forgotten, the balance would show that.
WALLET_CALLS: list[Call] = [
    DEPOSIT,
    ("wallet.balance", {"account": "ada"}),
    *[("wallet.progress", {"id": payout}) for payout in ["waiting", "cancelled", "with a fee"]],
    ("wallet.cancel", {"id": "waiting"}),
    ("wallet.balance", {"account": "ada"}),
]
SHOP_CALLS: list[Call] = [
    *[("shop.get", {"id": order}) for order in ["paid", "declined", "paused"]],
    ("shop.orders_of", {"customer": "ada"}),
    ("shop.revenue", {}),
]


def copy_and_patch(frozen: Path, patches: Path, copy: Path) -> None:
    """Applies the patches to a copy, in the order of their names. `git diff` in the copy then shows the next patch."""
    shutil.rmtree(copy, ignore_errors=True)
    # With the time of now, so that cargo takes no earlier copy for this one.
    shutil.copytree(frozen, copy, copy_function=shutil.copy)
    # Inside another repository, `git apply` would silently skip the paths of the copy.
    subprocess.run(["git", "init", "--quiet"], cwd=copy, check=True)
    for patch in sorted(patches.glob("*.patch")):
        if subprocess.run(["git", "apply", patch], cwd=copy, check=False).returncode != 0:
            sys.exit(f"{patch} does not apply to the frozen programs")
    subprocess.run(["git", "add", "--all"], cwd=copy, check=True)


def until(what: str, is_done: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not is_done():
        assert time.monotonic() < end, f"waited {PATIENCE_SECONDS} s for {what}"
        # Under faketime, `time.sleep` fails since Python 3.11.
        select.select([], [], [], 0.1)


def run(*command: str | Path, directory: Path, **options: Any) -> str:
    # The timeout of `subprocess` needs `time.sleep`.
    bounded = ["timeout", str(PATIENCE_SECONDS), *command]
    return str(subprocess.check_output(bounded, cwd=directory, text=True, **options))


@contextmanager
def started(*command: str | Path, directory: Path) -> Iterator[subprocess.Popen[str]]:
    """Runs a process, and kills it in the end. So a node leaves a log to replay."""
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def first_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    readable, _, _ = select.select([process.stdout], [], [], PATIENCE_SECONDS)
    assert readable, f"{process.args!r} has printed nothing"
    return process.stdout.readline()


@contextmanager
def dead_url() -> Iterator[str]:
    """A port that is bound refuses connections until it listens, and no other process can take it."""
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{dead.getsockname()[1]}"


class Node:
    """A running node, and the command line of its binary."""

    def __init__(self, binary: Path, url: str) -> None:
        self.binary = binary
        self.url = url

    def command(self, *words: str) -> str:
        return run(self.binary, *words, f"--endpoints={self.url}", f"--timeout={PATIENCE_SECONDS}", directory=ROOT)

    def call(self, method: str, arguments: Any, *options: str) -> Any:
        return json.loads(self.command("call", method, json.dumps(arguments), *options))

    def version(self, service: str) -> int:
        versions = self.call("rsm.versions", {})["versions"]
        return int(next(entry["version"] for entry in versions if entry["name"] == service))

    def replies(self, calls: list[Call]) -> list[Any]:
        return [self.call(*call) for call in calls]


@contextmanager
def node(binary: Path, data: Path, *options: str) -> Iterator[Node]:
    with started(binary, "serve", "--listen=127.0.0.1:0", f"--data={data}", *options, directory=data.parent) as process:
        url = re.search(r"https?://[0-9.:]+", first_line(process))
        assert url, f"{binary} does not listen"
        yield Node(binary, url[0])


class Programs:
    """One workspace with all programs, in `work`."""

    def __init__(self, work: Path) -> None:
        self.checkout = work / "checkout"
        self.sources = work / "sources"
        self.target = work / "target"
        self.scratch = work / "scratch"
        shutil.rmtree(self.scratch, ignore_errors=True)
        self.scratch.mkdir(parents=True)

    def cargo(self, command: str, *arguments: str, **variables: str) -> None:
        words = ["cargo", command, f"--target-dir={self.target}", *arguments]
        subprocess.run(words, cwd=self.sources, env=os.environ | variables, timeout=CARGO_SECONDS_MAX, check=True)

    def build(self, checkout: Path) -> None:
        copy_and_patch(FROZEN, PATCHES, self.sources)
        shutil.copy(checkout / "Cargo.lock", self.sources)
        # The manifests name this link, so a patch to them has no path of this machine.
        self.checkout.unlink(missing_ok=True)
        self.checkout.symlink_to(checkout)
        # With the tests, so that our crates are compiled with one set of features.
        self.cargo("build", "--all-targets")

    def test(self, **variables: str) -> None:
        # That test of `storefront` calls port 9, which some machines serve.
        self.cargo("test", "--no-fail-fast", "--", "--skip=an_order_without_its_receipt", **variables)

    def binary(self, program: str) -> Path:
        """Both releases of the wallet must have one name, since that is the name of their cluster."""
        directory = self.scratch / "bin" / program
        if not directory.exists():
            directory.mkdir(parents=True)
            shutil.copy(self.target / "debug" / program, directory / program.removesuffix("-2"))
        return directory / program.removesuffix("-2")

    def schema(self, program: str, *words: str) -> None:
        run(self.binary(program), "schema", *words, directory=self.sources / program)

    def unpack(self, program: str, name: str) -> Path:
        """A new copy of a program's data directory."""
        directory = self.scratch / name
        directory.mkdir()
        run("tar", "-xzf", FROZEN / program / "data.tar.gz", directory=directory)
        return directory / "data"

    @contextmanager
    def wallet(self, program: str, data: Path) -> Iterator[Node]:
        with dead_url() as bank, node(self.binary(program), data, f"--bank={bank}") as wallet:
            if program == "wallet-2":
                until("version 2", lambda: wallet.version("wallet") == 2)
            yield wallet

    @contextmanager
    def shop(self, data: Path) -> Iterator[Node]:
        # The provider does not print its port, so it gets one that was free a moment ago.
        with dead_url() as provider:
            listen = f"--listen={provider.removeprefix('http://')}"
        binary = self.binary("shop")
        with started(binary, "provider", listen, directory=self.scratch):
            until("the provider", lambda: is_listening(provider))
            with node(binary, data, f"--provider={provider}") as shop:
                yield shop


def is_listening(url: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(url.rsplit(":", 1)[1]))) == 0


def wait_for_end_of_order(shop: Node, order: str) -> None:
    until(f"the order `{order}`", lambda: shop.call("shop.get", {"id": order})["status"] != "charging")


def read_data(programs: Programs) -> dict[str, list[Any]]:
    """Opens each data directory, and returns the replies of its program."""
    replies = {}
    for program, writer in [("wallet", "wallet"), ("wallet-2", "wallet"), ("wallet-2", "wallet-2")]:
        with programs.wallet(program, programs.unpack(writer, f"{program}-on-{writer}")) as wallet:
            replies[f"{program} on the data of {writer}"] = wallet.replies(WALLET_CALLS)
    with programs.shop(programs.unpack("shop", "shop")) as shop:
        replies["shop"] = shop.replies(SHOP_CALLS)
        shop.command("method", "resume", "--all")
        wait_for_end_of_order(shop, "paused")
        replies["shop after the pause"] = shop.replies(SHOP_CALLS)
    return replies


def pack(directory: Path, program: str) -> None:
    def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid = member.gid = member.mtime = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(FROZEN / program / f"{directory.name}.tar.gz", "x:gz") as archive:
        archive.add(directory, directory.name, filter=anonymous)


def write_data(programs: Programs) -> None:
    data = programs.scratch / "data"
    with programs.wallet("wallet", data) as wallet:
        wallet.call(*DEPOSIT)
        for payout in ["waiting", "cancelled"]:
            wallet.call("wallet.withdraw", {"id": payout, "account": "ada", "cents": 300})
        wallet.call("wallet.cancel", {"id": "cancelled"})
    pack(data, "wallet")
    with programs.wallet("wallet-2", data) as wallet:
        wallet.call("wallet.withdraw", {"id": "with a fee", "account": "ada", "cents": 100})
    pack(data, "wallet-2")

    shutil.rmtree(data)
    with programs.shop(data) as shop:
        for order, item, cents in [("paid", "tea", 450), ("declined", "gold", 60_000)]:
            shop.call("shop.stock", {"item": item, "count": 2, "cents": cents})
            shop.call("shop.order", {"id": order, "customer": "ada", "items": [item]})
            wait_for_end_of_order(shop, order)
        shop.command("method", "pause", "shop.charge")
        shop.call("shop.order", {"id": "paused", "customer": "ada", "items": ["tea"]})
    pack(data, "shop")
    (FROZEN / "replies.json").write_text(json.dumps(read_data(programs), indent=2) + "\n")


def write_records(programs: Programs) -> None:
    """Records the lock files, the histories and the API descriptions, as the guide tells its reader to."""
    sources = programs.sources
    programs.schema("greeter", "export", "schemas")
    pack(sources / "greeter/schemas", "greeter")
    for program in ["greeter", "wallet", "shop"]:
        programs.schema(program, "bless")
    shutil.copy(sources / "wallet/rpc.lock.json", sources / "wallet-2")
    programs.schema("wallet-2", "bless")
    programs.test(TRAITWIRE_TEST_RECORD="1")
    # The second release of the wallet keeps the history of the first.
    shutil.copytree(sources / "wallet/tests", sources / "wallet-2/tests", dirs_exist_ok=True)
    for path in [*sources.glob("*/rpc.lock.json"), *sources.glob("*/tests/history/**/*.jsonl")]:
        frozen = FROZEN / path.relative_to(sources)
        frozen.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, frozen)


def check_rust(programs: Programs) -> None:
    # API descriptions may change with each release of Traitwire, and their test then names this command.
    run("tar", "-xzf", "schemas.tar.gz", directory=programs.sources / "greeter")
    programs.schema("greeter", "export", "schemas")
    programs.test()
    for program in ["greeter", "wallet", "wallet-2", "shop"]:
        programs.schema(program, "check")
    run(programs.binary("notes"), directory=programs.scratch)
    frozen = json.loads((FROZEN / "replies.json").read_text())
    today = read_data(programs)
    assert today == frozen, f"the replies were\n{frozen}\nand are\n{today}"


def check_workers(callers: Path, jobs: Path, node_modules: Path) -> None:
    run(jobs, "schema", "export", "--public", "--python=jobs_client.py", directory=callers)
    run(jobs, "schema", "export", "--public", "--typescript=jobs-client.mts", directory=callers)
    run(sys.executable, "-m", "mypy", "--strict", "worker.py", directory=callers)
    (callers / "node_modules").symlink_to(node_modules)
    options = ["--strict", "--module", "nodenext", "--target", "es2022", "--types", "node"]
    run(node_modules / ".bin/tsc", *options, "worker.mts", "tls-fetch.mts", directory=callers)
    with node(jobs, callers / "jobs-data") as queue:
        assert run("node", "worker.mjs", queue.url, directory=callers) == "finished 1\n"
        queue.call("jobs.add", {"task": "pay"})
        with started(sys.executable, "worker.py", queue.url, directory=callers) as worker:
            assert first_line(worker) == "finished 2\n"
        assert queue.call("jobs.outbox", {}) == [[1, "PRINT"], [2, "PAY"]]


def check_secured_caller(callers: Path, counter: Path) -> None:
    run(counter, "schema", "export", "--public", "--python=counter_client.py", directory=callers)
    run(sys.executable, "-m", "mypy", "--strict", "add.py", directory=callers)
    run(counter, "cert", "ca", "--dir=.", directory=callers)
    run(counter, "cert", "node", "1", "--host=127.0.0.1", "--dir=.", directory=callers)
    added = run(counter, "token", "add", "shop", "--command", "--file=tokens.json", "--json", directory=callers)
    files = ["--ca=ca.pem", "--cert=node-1.pem", "--key=node-1.key", "--tokens=tokens.json"]
    with node(counter, callers / "counter-data", *files) as secured:
        variables = os.environ | {"NODES": secured.url.removeprefix("https://"), "TOKEN": json.loads(added)["token"]}
        counts = run(sys.executable, "add.py", "paid", directory=callers, env=variables, input="a\na\nb\n")
    assert counts.split() == ["1", "1", "2"], counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("work", type=Path, help="a directory for the copy of the programs, and for their build")
    commands = parser.add_subparsers(dest="command", required=True)
    check = commands.add_parser("check", help="check the programs against today's crates")
    check.add_argument("examples", type=Path, help="the directory with today's `jobs` and `counter`")
    check.add_argument("node_modules", type=Path, help="the directory with `typescript` and `@types/node`")
    freeze = commands.add_parser("freeze", help="build the programs with a release, and record their files")
    freeze.add_argument("checkout", type=Path, help="the sources of the release")
    commands.add_parser("freeze-data", help="let that build write the data directories, under faketime")
    options = parser.parse_args()

    programs = Programs(options.work.resolve())
    if options.command == "freeze":
        programs.build(options.checkout.resolve())
        write_records(programs)
    elif options.command == "freeze-data":
        write_data(programs)
    else:
        programs.build(ROOT)
        check_rust(programs)
        examples = options.examples.resolve()
        check_workers(programs.sources / "callers", examples / "jobs", options.node_modules.resolve())
        check_secured_caller(programs.sources / "callers", examples / "counter")


if __name__ == "__main__":
    main()
