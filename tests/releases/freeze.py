#!/usr/bin/env python3
"""Freezes a release: lets its program write the files of `fixtures/COMMIT/`, and records what it reads in them."""

import argparse
import json
import os
import select
import shutil
import ssl
import subprocess
import tarfile
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# Data folders contain the URLs of their members. No test listens on these ports.
FIRST_PORT = 17101
# Releases before d3403db9 compare their nodes at the multiples of this index.
COMPARE_EVERY = 4096
DAY_MS = 24 * 60 * 60 * 1000
PATIENCE_SECONDS = 60
# The timer that is pending in the data of `jobs`. It must outlast a backup, and each run of the tests waits for it.
PENDING_SECONDS = 3
# Those of `write_jobs`, twice, and those of the job with that timer.
JOB_EVENTS = 2 * 7 + 2
# Where the rows that `freeze_tables` writes in turn end up.
STAGES = ["older file", "newer file", "checkpoint", "log"]
# The size of the log at which its node takes a checkpoint. All stages together write less.
CHECKPOINT_BYTES = 100_000
# The same for `freeze_chunks`. A node subtracts up to a quarter, and no stage writes the remaining 1.875 MB.
LARGE_CHECKPOINT_BYTES = 2_500_000
# Rows above this size are stored in chunks of it.
CHUNK_BYTES = 256 << 10
# Idempotency keys may take a quarter of the quota, so a few replies with the document fill their space.
SMALL_QUOTA_BYTES = 400_000
DOCUMENT_BYTES = 30_000
# No value is the default, so each one changes the manifests.
KUBERNETES_OPTIONS = [
    "--image=example.com/shop:1",
    "--pull-secret=shop-pull",
    "--name=shop",
    "--namespace=sales",
    "--nodes=5",
    "--machines=4",
    "--memory=2Gi",
    "--storage=30Gi",
    "--storage-class=fast",
    "--token-secret=shop-tokens",
    "--backup-schedule=15 4 * * 0",
    "--backup-keep=12",
    "--backup-storage=50Gi",
]
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("TRAITWIRE_")}
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=TLS))

# A method and its arguments, and perhaps an idempotency key.
Call = tuple[str, Any] | tuple[str, Any, str]


def request(url: str, call: Call, headers: dict[str, str]) -> urllib.request.Request:
    headers = {"content-type": "application/json"} | headers
    for key in call[2:]:
        headers["idempotency-key"] = key
    return urllib.request.Request(f"{url}/{call[0]}", json.dumps(call[1]).encode(), headers)


def send(url: str, call: Call, token: str | None = None) -> tuple[int, Any]:
    headers = {"authorization": f"Bearer {token}"} if token else {}
    try:
        with HTTP.open(request(url, call, headers), timeout=PATIENCE_SECONDS) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def ask(url: str, method: str, token: str | None = None, /, **arguments: Any) -> Any:
    status, reply = send(url, (method, arguments), token)
    assert status == 200, f"{method} {arguments}: {reply}"
    return reply


def first_items(url: str, call: Call, count: int) -> list[Any]:
    with HTTP.open(request(url, call, {"accept": "application/jsonl"}), timeout=PATIENCE_SECONDS) as response:
        items = (line["item"] for line in map(json.loads, response) if line)
        return [next(items) for _ in range(count)]


def until(what: str, is_done: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not is_done():
        assert time.monotonic() < end, f"waited {PATIENCE_SECONDS} s for {what}"
        # Under faketime, `time.sleep` fails since Python 3.11.
        select.select([], [], [], 0.05)


def record(path: Path, url: str, calls: list[Call], tokens: dict[str, str | None] | None = None) -> None:
    """Appends the calls with their replies, except for wording and for what depends on the moment."""
    with path.open("a", encoding="utf-8") as file:
        for caller, token in (tokens or {"": None}).items():
            for call in calls:
                method, arguments = call[:2]
                status, reply = send(url, call, token)
                line: dict[str, Any] = {"caller": caller, "token": token} if tokens else {}
                for key in call[2:]:
                    line["key"] = key
                line |= {"method": method, "arguments": arguments, "status": status}
                if status != 200:
                    assert tokens, f"{method} {arguments}: {reply}"
                    reply = {"code": reply["code"]}
                elif tokens:
                    reply = {}
                elif method == "range":
                    del reply["revision"]
                elif method == "lease.list":
                    reply = [{name: lease[name] for name in lease if name != "left_ms"} for lease in reply]
                elif method == "member.list":
                    members = [{"id": it["id"], "incarnation": it["incarnation"]} for it in reply["members"]]
                    reply = {name: reply[name] for name in ["cluster", "cluster_id", "joint"]} | {"members": members}
                print(json.dumps(line | {"reply": reply}, ensure_ascii=False), file=file)


def record_reply(path: Path, call: Call, reply: Any, kind: str, status: int = 200) -> None:
    """Appends a call that was already made. For `kind`, see `Kind` in `recorded.rs`."""
    line = {"kind": kind, "method": call[0], "arguments": call[1], "status": status, "reply": reply}
    for key in call[2:]:
        line["key"] = key
    with path.open("a", encoding="utf-8") as file:
        print(json.dumps(line, ensure_ascii=False), file=file)


def build(commit: str, *names: str) -> list[Path]:
    paths = subprocess.check_output([ROOT / ".ci/build-commit", commit, *names], text=True)
    return [Path(path) for path in paths.splitlines()]


def install(commit: str, name: str, work: Path) -> Path:
    """Copies a binary of a commit to a file with its plain name, which is also the name of its cluster."""
    (work / "bin").mkdir(exist_ok=True)
    return Path(shutil.copy(build(commit, name)[0], work / "bin" / name))


def examples_of(commit: str) -> list[str]:
    """The examples whose data is frozen. Both exist since d3403db9."""
    has_jobs = subprocess.check_output(["git", "ls-tree", commit, "examples/jobs.rs"], cwd=ROOT)
    return ["jobs", "seats"] if has_jobs else []


def node_urls(count: int) -> list[str]:
    return [f"http://127.0.0.1:{FIRST_PORT + index}" for index in range(count)]


def serve_command(name: str, node: int, count: int) -> list[str]:
    """The arguments that run one of `count` nodes on the directory `name/ID`."""
    urls = node_urls(count)
    command = ["serve", "--listen", urls[node - 1].removeprefix("http://"), "--data", f"{name}/{node}"]
    if count > 1:
        peers = ",".join(f"{peer}={url}" for peer, url in enumerate(urls, 1))
        command += ["--id", str(node), "--peers", peers]
    return command


class Release:
    """A program of a release, a directory for its work, and the directory of the results."""

    def __init__(self, program: Path, work: Path, out: Path) -> None:
        self.program, self.work, self.out = program, work, out

    @cached_property
    def methods(self) -> set[str]:
        services = json.loads(self.run("schema", "list", "--json"))["services"]
        return {method["name"] for service in services for method in service["methods"]}

    @property
    def has_versions(self) -> bool:
        """Whether this is d3403db9 or later, with timers, events, callers and permissions for methods."""
        return "rsm.versions" in self.methods

    @property
    def has_keys(self) -> bool:
        """Whether this is b6070811 or later, with idempotency keys and tables."""
        return "rsm.forward" in self.methods

    @property
    def has_limits(self) -> bool:
        """Whether this is 011d50b8 or later, with limits in the log, chunks and exports."""
        return "rsm.drop_keys" in self.methods

    @property
    def has_archives(self) -> bool:
        """Whether this is ff563c3d or later, with archives, pauses, viewers and guarded rollouts."""
        return "backup.log" in self.methods

    @property
    def has_nonces(self) -> bool:
        """Whether this is 1c811672 or later, with nonces, binaries in force, and archives that follow a fork."""
        return "--from-fork" in self.run("restore", "--help")

    def rebuilt(self) -> "Release":
        """The same release as another binary. Nodes tell binaries apart by a checksum, so one more byte is enough."""
        directory = self.work / "rebuilt"
        directory.mkdir(exist_ok=True)
        program = Path(shutil.copy(self.program, directory))
        with program.open("ab") as file:
            file.write(b"\0")
        return Release(program, self.work, self.out)

    def example(self, name: str) -> "Release":
        return Release(install(self.out.name, name, self.work), self.work, self.out)

    def run(self, *arguments: str) -> str:
        return subprocess.check_output([self.program, *arguments], cwd=self.work, env=ENVIRONMENT, text=True)

    def has_command(self, name: str) -> bool:
        return f"\n  {name} " in self.run("--help")

    @contextmanager
    def started(self, *arguments: str) -> Iterator[None]:
        """Runs a node, and kills it in the end, so that it leaves a log to replay."""
        command = [str(self.program), *arguments]
        environment = ENVIRONMENT | {"RUST_LOG": "error", "RUST_BACKTRACE": "0"}
        with subprocess.Popen(command, cwd=self.work, env=environment, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout and process.stdout.readline(), f"{command} does not listen"
                yield
            finally:
                process.kill()

    @contextmanager
    def nodes(self, name: str, count: int, *more: str) -> Iterator[list[str]]:
        """Runs nodes on the directories `name/ID`."""
        with ExitStack() as stack:
            for node in range(1, count + 1):
                stack.enter_context(self.started(*serve_command(name, node, count), *more))
            yield node_urls(count)

    @contextmanager
    def archiver(self, *arguments: str) -> Iterator[None]:
        """Runs `backup --follow`, and stops it with a signal, so that it saves all calls up to then."""
        command = [str(self.program), "backup", "--follow", *arguments]
        with subprocess.Popen(command, cwd=self.work, env=ENVIRONMENT) as process:
            try:
                yield
            finally:
                process.terminate()
        assert process.returncode == 0, f"{command} has not saved all calls"

    def secure(self, name: str) -> list[str]:
        """Creates the certificates of one node. Returns its options, with the tokens in `name/tokens.json`."""
        certs = f"{name}-certs"
        self.run("cert", "ca", "--dir", certs, "--json")
        self.run("cert", "node", "1", "--host", "127.0.0.1", "--dir", certs, "--json")
        TLS.load_verify_locations(self.work / certs / "ca.pem")
        files = [f"--ca={certs}/ca.pem", f"--cert={certs}/node-1.pem", f"--key={certs}/node-1.key"]
        return [*files, f"--tokens={name}/tokens.json"]

    def add_tokens(self, name: str, rights: dict[str, list[str]]) -> dict[str, str]:
        (self.work / name).mkdir()
        add = ["token", "add", "--json", "--file", f"{name}/tokens.json"]
        return {caller: json.loads(self.run(*add, caller, *flags))["token"] for caller, flags in rights.items()}

    def log(self, name: str, node: int) -> bytes:
        return b"".join(path.read_bytes() for path in (self.work / name / str(node)).glob("wal-*"))

    def replayed_log(self, name: str) -> list[Any]:
        """The entries that the only node of `name` runs at its next start, as `debug wal` shows them."""
        snapshots = (self.work / name / "1").glob("snap*")
        indexes = [json.loads(self.run("debug", "snapshot", str(path), "--json"))["revision"] for path in snapshots]
        records = map(json.loads, self.run("debug", "wal", f"{name}/1", "--json").splitlines())
        return [record for record in records if "action" in record and record["index"] > max(indexes, default=0)]

    def export(self, backup: Path, out: Path) -> None:
        out.write_text(self.run("state", "export", f"--from={backup}"), encoding="utf-8")

    def pack_contract(self, name: str) -> None:
        (self.work / name).mkdir()
        self.run("schema", "bless", "--lock", f"{name}/rpc.lock.json")
        self.pack(name)

    def pack(self, name: str) -> None:
        def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
            member.uid = member.gid = member.mtime = 0
            member.uname = member.gname = ""
            return member

        with tarfile.open(self.out / f"{name}.tar.gz", "w:gz") as archive:
            for path in sorted((self.work / name).iterdir()):
                archive.add(path, path.name, filter=anonymous)


def leader(urls: list[str]) -> str:
    """Waits until all nodes have applied the whole log of a leader, and returns its URL."""
    statuses: list[Any] = []

    def is_settled() -> bool:
        statuses[:] = [ask(url, "rsm.status") for url in urls]
        first = statuses[0]
        expected = (first["leader"], first["last_log_index"])
        agree = all((it["leader"], it["applied_index"]) == expected and it["role"] != "learner" for it in statuses)
        return first["leader"] is not None and agree

    until("a leader whose log all nodes have applied", is_settled)
    return urls[int(statuses[0]["leader"]) - 1]


def wait_for_newest_versions(url: str) -> None:
    def are_newest() -> bool:
        return all(it["version"] == it["newest"] for it in ask(url, "rsm.versions")["versions"])

    until("the newest versions", are_newest)


def write_story(release: Release, url: str, prefix: str) -> list[Call]:
    """Runs commands of every kind, of which some fail. Returns the calls that show their effects."""
    keys: set[str] = set()

    def key(name: str) -> str:
        keys.add(prefix + name)
        return prefix + name

    for version in range(3):
        ask(url, "put", key=key("rewritten"), value=f"value {version}", version=version)
    for name, value in [("empty", ""), ("größe 🗝", 'a "quote", a \\, a\nbreak, a \0, ä and 🦀'), ("long", "ab" * 150)]:
        ask(url, "put", key=key(name), value=value, version=0)
    assert ask(url, "put", key=key("rewritten"), value="stale", version=1)["err"]
    assert ask(url, "put", key=key("missing"), value="never", version=7)["err"]

    # A node that has forgotten the session answers a repetition of these differently.
    session = ask(url, "rsm.open_session")["session"]
    repeated: list[Call] = []
    for number, version in [(1, 1), (2, 0)]:
        command = {"put": {"key": key("once"), "value": f"command {number}", "version": version}}
        submit = {"ticket": {"session": session, "number": number, "answered_below": 1}, "command": command}
        ask(url, "rsm.submit", **submit)
        repeated.append(("rsm.submit", submit))

    if "delete" in release.methods:
        for name in ["deleted", "recreated"]:
            ask(url, "put", key=key(name), value="first life", version=0)
            assert ask(url, "delete", key=key(name), version=5)["err"]
            ask(url, "delete", key=key(name), version=1)
        ask(url, "put", key=key("recreated"), value="second life", version=0)
        assert ask(url, "delete", key=key("missing"), version=1)["err"]
    if "txn" in release.methods:
        then = [{"put": {"key": key("then"), "value": "met"}}, {"get": {"key": key("empty")}}]
        otherwise = [{"put": {"key": key("else"), "value": "not met"}}, {"delete": {"key": key("long")}}]
        txn = {"if": [{"key": key("then"), "absent": True}], "then": then, "else": otherwise}
        assert [ask(url, "txn", **txn)["succeeded"] for _ in range(2)] == [True, False]
        fence = {"lock": key("missing"), "token": 1}
        assert send(url, ("txn", {"fence": fence, "then": then}))[0] != 200
    if "lease.grant" in release.methods:
        leases = {}
        for name, ttl_ms in [("leased", DAY_MS), ("revoked", DAY_MS), ("expired", 1000)]:
            leases[name] = ask(url, "lease.grant", ttl_ms=ttl_ms)["lease"]
            ask(url, "put", key=key(name), value=name, version=0, lease=leases[name])
        ask(url, "lease.renew", lease=leases["leased"])
        ask(url, "lease.revoke", lease=leases["revoked"])
        until("a lease to expire", lambda: ask(url, "get", key=key("expired"))["version"] == 0)
        assert send(url, ("lease.renew", {"lease": leases["revoked"]}))[0] != 200
        assert send(url, ("put", {"key": key("missing"), "value": "", "version": 0, "lease": 1}))[0] != 200
    if release.has_keys:
        # A node that has forgotten the keys runs these again. The first put would succeed then, and the second fail.
        keyed: list[Call] = [
            ("put", {"key": key("keyed"), "value": "too early", "version": 1}, f"{prefix}failed"),
            ("put", {"key": key("keyed"), "value": "once", "version": 0}, f"{prefix}put"),
            ("lease.grant", {"ttl_ms": DAY_MS, "owner": "ada"}, f"{prefix}grant"),
        ]
        assert all(send(url, call)[0] == 200 for call in keyed)
        repeated += keyed
    reads: list[Call] = [("get", {"key": name}) for name in sorted(keys)]
    return reads + repeated


def fill(url: str, count: int) -> None:
    """Adds entries that compress well: all but the first fail, and many share a write."""
    put = {"jsonrpc": "2.0", "method": "put", "params": {"key": "filler", "value": "", "version": 0}}
    for first in range(0, count, 64):
        status, replies = send(url, ("", [put | {"id": number} for number in range(first, min(first + 64, count))]))
        assert status == 200 and all("result" in reply for reply in replies), replies


def change_members(release: Release, url: str, node: int) -> None:
    """Lets a fourth node join, vote and leave."""
    address = f"127.0.0.1:{FIRST_PORT + 3}"
    with release.started("serve", "--listen", address, "--data", f"guest-{node}", "--id", str(node), "--join", url):
        release.run("member", "add", f"http://{address}", "--endpoints", url, "--json")
        release.run("member", "remove", str(node), "--endpoints", url, "--json")


def compared_index(url: str) -> int:
    """The entry at which a node has last compared its state, or 0 if it has not done so since its start."""
    return int(ask(url, "rsm.status").get("state_check", {}).get("index", 0))


def wait_for_comparison(release: Release, name: str, urls: list[str]) -> None:
    """Waits until each log has a comparison of all that was written so far."""
    url = leader(urls)
    if release.has_versions:
        end = ask(url, "rsm.status")["last_log_index"]
        fill(url, 1)
        until("a comparison", lambda: all(compared_index(it) > end for it in urls))
        return
    fill(url, COMPARE_EVERY - ask(url, "rsm.status")["last_log_index"])
    comparison = b'"compare":{"index":%d,' % COMPARE_EVERY
    # A node that is alone need not compare its state.
    if len(urls) > 1:
        until("a comparison", lambda: all(comparison in release.log(name, node + 1) for node in range(len(urls))))


def freeze_folders(release: Release, name: str, count: int) -> list[Call]:
    """Writes folders with a snapshot, and a log that goes beyond a comparison. Returns the calls that read them."""
    changes_members = release.has_versions and count > 1
    with release.nodes(name, count, "--snapshot-log-bytes", "2000") as urls:
        url = leader(urls)
        if release.has_versions:
            wait_for_newest_versions(url)
        if changes_members:
            change_members(release, url, 4)
        calls = write_story(release, url, "snapshot/")
        story_end = ask(url, "rsm.status")["last_log_index"]
        fill(url, 100)
        until("snapshots", lambda: all(ask(it, "rsm.status")["snapshot_index"] >= story_end for it in urls))

    with release.nodes(name, count, "--snapshot-log-bytes", "0") as urls:
        url = leader(urls)
        log_start = ask(url, "rsm.status")["last_log_index"]
        calls += write_story(release, url, "compared/")
        if changes_members:
            change_members(release, url, 5)
        wait_for_comparison(release, name, urls)
        calls += write_story(release, url, "tail/") + [("get", {"key": "filler"})]
        # The keys that tests add begin with `~`.
        listings: list[Call] = [("range", {"end": "~", "limit": 1000}), ("lease.list", {})]
        calls += [call for call in listings if call[0] in release.methods]
        if release.has_command("backup") and count > 1:
            release.run("backup", "--endpoints", url, "--out", str(release.out / "backup"))
        leader(urls)
        assert all(0 < ask(it, "rsm.status")["snapshot_index"] <= log_start for it in urls)
    assert not release.has_versions or (release.work / name / "1/answers.json").exists()
    release.pack(name)

    with release.nodes(name, count) as urls:
        members: list[Call] = [("member.list", {})] if release.has_versions else []
        record(release.out / f"{name}.jsonl", leader(urls), calls + members)
    return calls


def freeze_backup(release: Release, calls: list[Call]) -> None:
    release.run("restore", str(release.out / "backup"), "--data", "restored/1")
    with release.nodes("restored", 1) as urls:
        url = leader(urls)
        record(release.out / "backup.jsonl", url, [call for call in calls if send(url, call)[0] == 200])


def freeze_tokens(release: Release) -> None:
    rights = {"reader": ["--read=a/"], "writer": ["--read=a/", "--write=b/"], "admin": ["--admin"]}
    if release.has_versions:
        rights |= {"querier": ["--query"], "commander": ["--command"], "putter": ["--method=put", "--read=a/"]}
    if release.has_archives:
        rights["viewer"] = ["--viewer"]
    tokens: dict[str, str | None] = {"nobody": None}
    tokens.update(release.add_tokens("tokens", rights | {"removed": ["--admin"]}))
    release.run("token", "remove", "removed", "--file", "tokens/tokens.json")
    if release.has_limits:
        rotated = release.run("token", "rotate", "writer", "--json", "--file", "tokens/tokens.json")
        tokens["writer with the new token"] = json.loads(rotated)["token"]
        assert json.loads((release.work / "tokens/tokens.json").read_text())["format"] >= 3
    if release.has_archives:
        assert json.loads((release.work / "tokens/tokens.json").read_text())["format"] >= 4
    release.pack("tokens")

    calls: list[Call] = [("member.list", {}), ("backup.begin", {}), ("lease.grant", {"ttl_ms": DAY_MS})]
    calls += [("member.remove", {"id": 9}), ("range", {})]
    for prefix in ["a/", "b/", "c/"]:
        key = {"key": f"{prefix}key"}
        calls += [("get", key), ("range", {"prefix": prefix}), ("put", key | {"value": "", "version": 0})]
        calls += [("delete", key | {"version": 1}), ("txn", {"then": [{"delete": key}]})]
    with release.nodes("guarded", 1, *release.secure("tokens")) as urls:
        url = urls[0].replace("http:", "https:")
        until("a leader", lambda: send(url, ("get", {"key": "a"}), tokens["admin"])[0] == 200)
        record(release.out / "tokens.jsonl", url, calls, tokens)


def write_jobs(url: str, tokens: dict[str, str], name: str) -> Call:
    """Leaves a job that was late and then finished, and one that is taken for a day. Returns a call to repeat."""
    ada, bob = tokens["ada"], tokens["bob"]
    until("a leader", lambda: send(url, ("jobs.open", {}), ada)[0] == 200)
    number = ask(url, "jobs.add", ada, task=f"{name}: größe 🦀")
    ask(url, "jobs.take", bob, seconds=0)
    until("a timer", lambda: ask(url, "jobs.take", ada, seconds=DAY_MS // 1000) is not None)
    # These replies come out right only if the log, or the state, has the names of the callers.
    finish = {"number": number, "attempt": 2, "result": name}
    assert [send(url, ("jobs.finish", finish), token)[0] == 200 for token in [bob, ada]] == [False, True]

    ticket = {"session": ask(url, "rsm.open_session", ada)["session"], "number": 1, "answered_below": 1}
    submit = {"ticket": ticket, "command": {"jobs.add": {"task": f"{name}: once"}}}
    assert ask(url, "rsm.submit", ada, **submit)["reply"] == {"jobs.add": number + 1}
    ask(url, "jobs.take", bob, seconds=DAY_MS // 1000)
    return ("rsm.submit", submit)


def record_jobs(path: Path, url: str, calls: list[Call]) -> None:
    """Records the calls, and that exactly one job comes back by its timer."""
    record(path, url, calls)
    take: Call = ("jobs.take", {"seconds": 3600})
    taken: list[Any] = []

    def is_back() -> bool:
        taken[:] = [ask(url, take[0], **take[1])]
        return taken[0] is not None

    until("the pending timer", is_back)
    record_reply(path, take, taken[0], "awaited")
    record(path, url, [take])


def freeze_jobs(jobs: Release) -> None:
    """Writes the data of a user's service, with callers, sessions, events and pending timers."""
    tokens = jobs.add_tokens("workers", {"ada": ["--admin"], "bob": ["--command"]})
    secured, ada = jobs.secure("workers"), tokens["ada"]
    with jobs.nodes("jobs", 1, "--snapshot-log-bytes", "1", *secured) as urls:
        url = urls[0].replace("http:", "https:")
        calls = [write_jobs(url, tokens, "snapshot")]
        story_end = ask(url, "rsm.status", ada)["last_log_index"]

        def has_snapshot() -> object:
            ask(url, "jobs.delivered", ada, number=0)
            return ask(url, "rsm.status", ada)["snapshot_index"] >= story_end

        until("a snapshot", has_snapshot)

    (jobs.work / "ada.token").write_text(ada)
    with jobs.nodes("jobs", 1, "--snapshot-log-bytes", "0", *secured):
        calls += [write_jobs(url, tokens, "log"), ("jobs.open", {}), ("jobs.outbox", {})]
        ask(url, "jobs.add", ada, task="pending")
        ask(url, "jobs.take", ada, seconds=PENDING_SECONDS)
        jobs.run("backup", "--endpoints", url, secured[0], "--token-file=ada.token", f"--out={jobs.out}/jobs.backup")
        assert ask(url, "jobs.take", ada, seconds=1) is None, "the timer has run too early: try again"
    jobs.pack("jobs")

    with jobs.nodes("jobs", 1) as urls:
        url = leader(urls)
        events: Call = ("jobs.events", {"after": 0})
        items = first_items(url, events, JOB_EVENTS)
        assert items[-1]["events"] == [{"taken": 5}], items
        record_reply(jobs.out / "jobs.jsonl", events, items, "stream")
        record_jobs(jobs.out / "jobs.jsonl", url, calls)
    jobs.run("restore", str(jobs.out / "jobs.backup"), "--data", "restored-jobs/1")
    with jobs.nodes("restored-jobs", 1) as urls:
        url = leader(urls)
        record_jobs(jobs.out / "jobs-backup.jsonl", url, [call for call in calls if send(url, call)[0] == 200])
    jobs.pack_contract("jobs-contract")


def write_rows(url: str, stage: str) -> Call:
    """Adds, changes and removes rows of `jobs`, also those of the stage before. Returns a call to repeat."""
    keyed: Call = ("jobs.add", {"task": f"{stage}: once"}, stage)
    assert send(url, keyed)[0] == 200
    for index in range(4):
        ask(url, "jobs.add", task=f"{stage} {index}: größe 🦀")
    # The oldest jobs come first, so from the second stage on these begin with rows of an earlier one.
    taken = [ask(url, "jobs.take", seconds=DAY_MS // 1000) for _ in range(4)]
    for job in taken[:3]:
        ask(url, "jobs.finish", number=job["number"], attempt=job["attempt"], result=f"finished in {stage}")
    ask(url, "jobs.delivered", number=ask(url, "jobs.outbox")[0][0])
    return keyed


def table_file_bytes(url: str) -> int:
    return int(ask(url, "rsm.overview")["space"].get("tables", {}).get("file_bytes", 0))


def take_checkpoint(url: str, log_bytes: int = CHECKPOINT_BYTES) -> None:
    """Causes exactly one checkpoint with a large command that fails, and waits until its rows are in the files."""
    end = ask(url, "rsm.status")["last_log_index"]
    before = table_file_bytes(url)
    assert send(url, ("jobs.finish", {"number": 0, "attempt": 0, "result": " " * log_bytes}))[0] == 404
    until("a checkpoint", lambda: ask(url, "rsm.status")["snapshot_index"] > end)
    until("its rows", lambda: table_file_bytes(url) > before)


def stages_in(paths: Iterator[Path]) -> list[str]:
    """The stages of which these files have a row."""
    contents = b"".join(path.read_bytes() for path in paths if path.is_file())
    return [stage for stage in STAGES if f"{stage} 3: ".encode() in contents]


def freeze_tables(jobs: Release) -> None:
    """Writes rows and their removals to the files of the engine, only to the checkpoint, and only to the log."""
    data = jobs.work / "tables/1"
    checkpoints = [f"--snapshot-log-bytes={CHECKPOINT_BYTES}", "--snapshot-ratio=0"]
    calls: list[Call] = []
    with jobs.nodes("tables", 1, *checkpoints) as urls:
        url = leader(urls)
        wait_for_newest_versions(url)
        for stage in STAGES[:2]:
            calls.append(write_rows(url, stage))
            take_checkpoint(url)

    # With its earlier files put back, the node is as if it had crashed between a checkpoint and the write of its rows.
    (base,) = data.glob("tables-*")
    earlier = shutil.copytree(base, jobs.work / "earlier-base")
    with jobs.nodes("tables", 1, *checkpoints) as urls:
        calls.append(write_rows(leader(urls), "checkpoint"))
        take_checkpoint(url)
        calls.append(write_rows(url, "log"))
        jobs.run("backup", "--endpoints", url, f"--out={jobs.out}/tables.backup")
    shutil.rmtree(base)
    shutil.copytree(earlier, base)
    assert stages_in(base.rglob("*")) == STAGES[:2]
    assert "checkpoint" in stages_in(data.glob("snap*")) and "log" not in stages_in(data.glob("snap*"))
    jobs.pack("tables")

    with jobs.nodes("tables", 1) as urls:
        record_rows(jobs.out / "tables.jsonl", leader(urls), calls)


def record_rows(path: Path, url: str, keyed: list[Call]) -> None:
    """Records calls that read every row: they take all free jobs, and then finish all open ones."""
    totals: list[Call] = [("jobs.open", {}), ("jobs.outbox", {})]
    record(path, url, keyed + totals)
    # Each stage adds five jobs, and leaves one more free. One more call finds none.
    take: Call = ("jobs.take", {"seconds": 3600})
    record(path, url, [take] * (len(STAGES) + 1))
    for number in range(1, 5 * len(STAGES) + 1):
        finish: Call = ("jobs.finish", {"number": number, "attempt": 1, "result": "today"})
        status, reply = send(url, finish)
        # A job that was finished earlier must stay removed.
        record_reply(path, finish, reply if status == 200 else {"code": reply["code"]}, "call", status)
    record(path, url, totals)


def large_text(name: str, chunks: int) -> str:
    """A text that needs this many chunks. Its period is odd, so no two are equal, and yet it compresses well."""
    period = f"{name}: größe 🦀 "
    if len(period.encode()) % 2 == 0:
        period += " "
    size = (chunks - 1) * CHUNK_BYTES + 1000
    return period * (size // len(period.encode()))


def freeze_chunks(jobs: Release) -> None:
    """Writes large rows to the files of the engine. A newer file and the log replace or remove some of them."""
    tasks = [large_text("replaced", 3), large_text("removed", 2), large_text("taken", 2), large_text("kept", 3)]
    copies = jobs.work / "chunks-copies"
    copies.mkdir()
    with jobs.nodes("chunks", 1, f"--snapshot-log-bytes={LARGE_CHECKPOINT_BYTES}", "--snapshot-ratio=0") as urls:
        url = leader(urls)
        wait_for_newest_versions(url)
        for task in tasks:
            ask(url, "jobs.add", task=task)
        take_checkpoint(url, LARGE_CHECKPOINT_BYTES)

        for _ in range(2):
            ask(url, "jobs.take", seconds=DAY_MS // 1000)
        ask(url, "jobs.finish", number=2, attempt=1, result=large_text("result", 2))
        ask(url, "jobs.add", task="small")
        take_checkpoint(url, LARGE_CHECKPOINT_BYTES)

        ask(url, "jobs.take", seconds=DAY_MS // 1000)
        ask(url, "jobs.add", task=large_text("logged", 2))
        end = ask(url, "rsm.status")["last_log_index"]
        until("a comparison", lambda: compared_index(url) > end)
        jobs.run("backup", "--endpoints", url, f"--out={copies}/backup")

    files = b"".join(path.read_bytes() for path in (jobs.work / "chunks/1").glob("tables-*/**/*") if path.is_file())
    kept = tasks[-1].encode()
    assert kept[: CHUNK_BYTES // 2] in files and kept not in files, "the row is not stored in chunks"
    assert b'"rows":{"agreed"' in jobs.log("chunks", 1), "no comparison has the rows"
    jobs.pack("chunks")
    jobs.export(copies / "backup", copies / "export")
    jobs.pack("chunks-copies")


def fill_key_space(url: str, prefix: str) -> dict[str, bool]:
    """Sends more commands with keys and large replies than fit. Returns whether each has created its entry."""
    created: dict[str, bool] = {}
    for number in range(8):
        name = f"{prefix}/{number}"
        then = [{"get": {"key": "document"}}, {"put": {"key": name, "value": ""}}]
        status, reply = send(url, ("txn", {"then": then}, name))
        assert status == 200 or reply["code"] == "resource_exhausted", reply
        created[name] = status == 200
    return created


def record_limits(release: Release, name: str, bursts: list[dict[str, bool]]) -> None:
    """Checks that the limit has refused a part of each burst, and records which entries exist."""
    # Since ff563c3d, the leader refuses a command before it reaches the log.
    expected_in_log = {True} if release.has_archives else {True, False}
    log = json.dumps(release.replayed_log(name))
    created: dict[str, bool] = {}
    for burst in bursts:
        outcomes_in_log = {is_created for key, is_created in burst.items() if f'"{key}"' in log}
        assert set(burst.values()) == {True, False}, f"the limit has not divided {burst}"
        assert outcomes_in_log == expected_in_log, f"the log has other commands of {burst}"
        created |= burst
    release.pack(name)
    # Without its small quota, the node gets the same results only from the limits in its files.
    with release.nodes(name, 1) as urls:
        url = leader(urls)
        assert created == {key: ask(url, "get", key=key)["version"] == 1 for key in created}
        record(release.out / f"{name}.jsonl", url, [("get", {"key": key}) for key in [*created, "deleted"]])


def freeze_limits_in_snapshot(release: Release) -> None:
    """Writes a log with commands that are refused by limits which only the snapshot has."""
    name = "limits-in-snapshot"
    quota = f"--quota-bytes={SMALL_QUOTA_BYTES}"
    with release.nodes(name, 1, quota, "--snapshot-log-bytes=2000") as urls:
        url = leader(urls)
        ask(url, "put", key="document", value="d" * DOCUMENT_BYTES, version=0)
        until("a snapshot", lambda: ask(url, "rsm.status")["snapshot_index"] > 0)
    with release.nodes(name, 1, quota, "--snapshot-log-bytes=0") as urls:
        burst = fill_key_space(leader(urls), "snapshot")
    snapshots = b"".join(path.read_bytes() for path in (release.work / name / "1").glob("snap*"))
    assert b'"limits":{"bytes":{"key_bytes":%d,' % (SMALL_QUOTA_BYTES // 4) in snapshots
    assert not actions(release, name) & {"bootstrap", "set_limits"}
    record_limits(release, name, [burst])


def freeze_limits_in_log(release: Release) -> None:
    """Writes a log without a snapshot. Its first limits, higher ones, and dropped keys each let more commands pass."""
    name = "limits-in-log"
    with release.nodes(name, 1, f"--quota-bytes={SMALL_QUOTA_BYTES}", "--snapshot-log-bytes=0") as urls:
        url = leader(urls)
        ask(url, "put", key="document", value="d" * DOCUMENT_BYTES, version=0)
        bursts = [fill_key_space(url, "first")]
    with release.nodes(name, 1, f"--quota-bytes={2 * SMALL_QUOTA_BYTES}", "--snapshot-log-bytes=0") as urls:
        url = leader(urls)
        until("higher limits", lambda: b'"decision":{"limits":' in release.log(name, 1))
        bursts.append(fill_key_space(url, "raised"))
        # A command that frees space may use a reserve for its key, which its entry says in format 5.
        ask(url, "put", key="deleted", value="", version=0)
        assert send(url, ("delete", {"key": "deleted", "version": 1}, "delete"))[0] == 200
        ask(url, "rsm.drop_keys", anonymous=True)
        bursts.append(fill_key_space(url, "dropped"))
    assert actions(release, name) >= {"bootstrap", "set_limits", "drop_keys"}
    assert b'{"format":5,"id":' in release.log(name, 1)
    record_limits(release, name, bursts)


def actions(release: Release, name: str) -> set[str]:
    return {entry["action"] for entry in release.replayed_log(name)}


def freeze_rollout(release: Release, name: str, replaced: int) -> None:
    """Writes the directories of three nodes, of which the first `replaced` have changed to another binary."""
    with release.nodes(name, 3, "--snapshot-log-bytes=2000") as urls:
        url = leader(urls)
        fill(url, 100)
        until("snapshots", lambda: all(ask(it, "rsm.status")["snapshot_index"] > 0 for it in urls))

    rebuilt = release.rebuilt()
    calls: list[Call] = [("get", {"key": "filler"})]
    with ExitStack() as cluster:
        processes = {node: cluster.enter_context(ExitStack()) for node in [1, 2, 3]}

        def restart(binary: Release, node: int) -> None:
            processes[node].close()
            processes[node].enter_context(binary.started(*serve_command(name, node, 3), "--snapshot-log-bytes=0"))

        for node in processes:
            restart(release, node)
        wait_for_comparison(release, name, urls)
        for node in range(1, replaced + 1):
            restart(rebuilt, node)
            calls += write_story(release, leader(urls), f"after node {node}/")
            wait_for_comparison(release, name, urls)
        leader(urls)

    word = b'"in_force":' if release.has_nonces else b'"seniors":['
    files = [path.read_bytes() for path in (release.work / name / "1").iterdir()]
    assert any(word in file for file in files), "no file says which binary decides"
    binaries = [binary_in_marker(release, name, node) for node in processes]
    assert binaries.count(binaries[0]) == replaced, f"the nodes have recorded the binaries {binaries}"
    release.pack(name)
    with release.nodes(name, 3) as urls:
        record(release.out / f"{name}.jsonl", leader(urls), calls)


def binary_in_marker(release: Release, name: str, node: int) -> int:
    # The end of a longer, older line may follow the first.
    line = (release.work / name / str(node) / "answers.json").read_bytes().splitlines()[0]
    return int(json.loads(line)["answered"]["program"])


def freeze_pauses(release: Release) -> None:
    """Pauses `delete` and `txn` in a snapshot. The log resumes `txn`, pauses `lease.grant`, and has refused calls."""
    name = "pauses"
    delete: Call = ("delete", {"key": "kept", "version": 1})
    grant: Call = ("lease.grant", {"ttl_ms": DAY_MS})

    def create(key: str) -> Call:
        return ("txn", {"then": [{"put": {"key": key, "value": ""}}]})

    with release.nodes(name, 1, "--snapshot-log-bytes=2000") as urls:
        url = leader(urls)
        ask(url, "put", key="kept", value="", version=0)
        for method in ["delete", "txn"]:
            release.run("method", "pause", method, "--reason=paused in the snapshot", "--endpoints", url)
        paused = ask(url, "rsm.status")["last_log_index"]
        fill(url, 100)
        until("a snapshot", lambda: ask(url, "rsm.status")["snapshot_index"] >= paused)

    with release.nodes(name, 1, "--snapshot-log-bytes=0") as urls:
        url = leader(urls)
        assert all(send(url, call)[0] != 200 for call in [delete, create("refused")])
        release.run("method", "resume", "txn", "--endpoints", url)
        release.run("method", "pause", "lease.grant", "--reason=paused in the log", "--endpoints", url)
        assert send(url, create("resumed"))[0] == 200
        assert send(url, grant)[0] != 200
        wait_for_comparison(release, name, urls)

    snapshots = b"".join(path.read_bytes() for path in (release.work / name / "1").glob("snap*"))
    assert b"paused in the snapshot" in snapshots and b"paused in the log" not in snapshots
    assert '"refused"' in json.dumps(release.replayed_log(name)), "the log has no call that a pause has refused"
    release.pack(name)

    path = release.out / f"{name}.jsonl"
    with release.nodes(name, 1) as urls:
        url = leader(urls)
        for call in [delete, grant]:
            status, error = send(url, call)
            record_reply(path, call, {field: error[field] for field in ["code", "details"]}, "call", status)
        reads: list[Call] = [("get", {"key": key}) for key in ["kept", "refused", "resumed"]]
        record(path, url, [*reads, ("lease.list", {})])
        record_reply(path, create("today"), {"succeeded": send(url, create("today"))[1]["succeeded"]}, "call")


def freeze_archive(jobs: Release) -> None:
    """Writes an archive of `jobs` with two backups, each followed by log files, and what the release reads in it."""
    tokens = jobs.add_tokens("archivists", {"ada": ["--admin"], "bob": ["--command"], "archiver": ["--viewer"]})
    ada = tokens["ada"]
    secured = jobs.secure("archivists")
    archive = jobs.work / "archive"
    archive.mkdir()
    (jobs.work / "archiver.token").write_text(tokens["archiver"])
    with jobs.nodes("archived", 1, *secured) as urls:
        url = urls[0].replace("http:", "https:")
        options = ["--endpoints", url, secured[0], "--token-file=archiver.token", "--out=archive", "--keep=7d"]
        until("a leader", lambda: send(url, ("jobs.open", {}), ada)[0] == 200)
        with jobs.archiver(*options):
            until("the first backup", lambda: any(archive.glob("*.backup")))
            write_jobs(url, tokens, "early")
            ask(url, "rsm.pause", ada, method="jobs.add", reason="too much work")
            assert send(url, ("jobs.add", {"task": "paused"}), ada)[0] != 200
            ask(url, "rsm.pause", ada, method="jobs.add", reason=None)
            assert send(url, ("jobs.add", {"task": "the moment"}, "once"), ada)[0] == 200
        jobs.run("backup", *options)
        with jobs.archiver(*options):
            logs = set(archive.glob("log/*.log"))
            ask(url, "jobs.finish", tokens["bob"], number=2, attempt=1, result="a mistake")
            until("a log file", lambda: set(archive.glob("log/*.log")) > logs)
            ask(url, "jobs.add", ada, task="the last")
    assert len(list(archive.glob("*.backup"))) == 2
    jobs.pack("archive")

    (jobs.out / "archive-log.txt").write_text(jobs.run("log", "archive"), encoding="utf-8")
    (jobs.out / "archive-verify.json").write_text(jobs.run("backup", "verify", "archive", "--json"))
    jobs.export(archive, jobs.out / "archive.export")


def freeze_fork(jobs: Release) -> None:
    """Writes an archive of `jobs` whose cluster has gone back to a copy of its disk, and so has two histories."""
    archive = jobs.work / "forked-archive"
    archive.mkdir()
    data = jobs.work / "forked/1"

    def add_and_archive(task: str, history: Path) -> None:
        with jobs.nodes("forked", 1) as urls:
            url = leader(urls)
            with jobs.archiver("--endpoints", url, f"--out={archive.name}", "--keep=7d"):
                until("a backup", lambda: any(history.glob("*.backup")))
                ask(url, "jobs.add", task=task)
                end = ask(url, "rsm.status")["last_log_index"]
                until("a comparison", lambda: compared_index(url) > end)

    add_and_archive("before the fork", archive)
    copy = shutil.copytree(data, jobs.work / "earlier-disk")
    add_and_archive("lost", archive)
    shutil.rmtree(data)
    shutil.copytree(copy, data)
    add_and_archive("after the fork", archive / "fork-1")
    assert (archive / "archive.json").exists()
    jobs.pack(archive.name)

    (jobs.out / "forked-archive-verify.json").write_text(jobs.run("backup", "verify", archive.name, "--json"))
    for fork in [0, 1]:
        export = jobs.run("state", "export", f"--backup={archive.name}", f"--from-fork={fork}")
        (jobs.out / f"forked-archive-{fork}.export").write_text(export, encoding="utf-8")


def freeze_kubernetes(release: Release) -> None:
    settings = release.out / "kubernetes.json"
    settings.write_text("{}")
    release.run("generate", "kubernetes", f"--settings={settings}", *KUBERNETES_OPTIONS)
    assert len(json.loads(settings.read_text())) == len(KUBERNETES_OPTIONS)
    (release.out / "kubernetes-options.txt").write_text("\n".join(KUBERNETES_OPTIONS) + "\n")


def freeze_exports(store: Release, jobs: Release) -> None:
    store.export(store.out / "backup", store.out / "store.export")
    for name in ["jobs", "tables"]:
        jobs.export(jobs.out / f"{name}.backup", jobs.out / f"{name}.export")


def freeze_seats(seats: Release) -> None:
    """Writes the data of a service whose version has risen twice, with commands that have panicked."""
    url = f"http://127.0.0.1:{FIRST_PORT}"
    for version, name in enumerate(["first", "second", "third"], 1):
        with seats.started("seats/1", "1", url, f"--release={name}"):
            leader([url])
            until("the version", lambda: ask(url, "rsm.versions")["versions"][1]["version"] == version)  # noqa: B023
            if version > 1:
                raised = ask(url, "rsm.status")["applied_index"]
                until("a snapshot", lambda: ask(url, "rsm.status")["snapshot_index"] >= raised - 2)  # noqa: B023
            ask(url, "seats.book", name=name, seats=version)
            divide: Call = ("seats.divide", {"name": f"void in {name}", "parts": 0})
            # After a panic, the method is refused for a while.
            until("a panic", lambda: send(url, divide) and seats.log("seats", 1).count(b'"void":{') == version)  # noqa: B023
            ask(url, "seats.book", name="ada", seats=4)
    seats.pack("seats")

    with seats.started("seats/1", "1", url, "--release=third"):
        calls: list[Call] = [("seats.booked", {"name": name}) for name in ["first", "second", "third", "ada"]]
        record(seats.out / "seats.jsonl", leader([url]), [*calls, ("seats.guests", {})])
        record(seats.out / "seats.jsonl", url, [("seats.book", {"name": "ada", "seats": 1})])


def freeze_data(release: Release) -> None:
    freeze_folders(release, "one-node", 1)
    calls = freeze_folders(release, "three-nodes", 3)
    if release.has_command("backup"):
        freeze_backup(release, calls)
    if release.has_command("token"):
        freeze_tokens(release)
    release.pack_contract("contract")
    if release.has_versions:
        freeze_jobs(release.example("jobs"))
        freeze_seats(release.example("seats"))
    if release.has_keys:
        freeze_tables(release.example("jobs"))
    if release.has_limits:
        jobs = release.example("jobs")
        freeze_chunks(jobs)
        freeze_limits_in_snapshot(release)
        freeze_limits_in_log(release)
        freeze_exports(release, jobs)
        freeze_kubernetes(release)
    if release.has_archives:
        freeze_rollout(release, "rollout-begun", 1)
        freeze_rollout(release, "rollout-finished", 3)
        freeze_pauses(release)
        freeze_archive(release.example("jobs"))
    if release.has_nonces:
        freeze_fork(release.example("jobs"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the beginning of its hash, which becomes the name of the directory")
    parser.add_argument("--program", type=Path, help="the program of the commit; by default it is built")
    options = parser.parse_args()
    name = options.commit
    if not subprocess.check_output(["git", "rev-parse", f"{name}^{{commit}}"], cwd=ROOT, text=True).startswith(name):
        parser.error(f"name the commit by its hash, not as {name}")
    out = HERE / "fixtures" / name
    if out.exists():
        parser.error(f"{out} exists: remove it to freeze {name} again")
    program = options.program or build(name, "traitwire", *examples_of(name))[0]
    out.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as work:
        freeze_data(Release(program.resolve(), Path(work), out))


if __name__ == "__main__":
    main()
