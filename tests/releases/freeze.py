#!/usr/bin/env python3
"""Freezes a release: lets its program write the files of `fixtures/COMMIT/`, and records what it reads in them."""

import argparse
import json
import os
import ssl
import subprocess
import tarfile
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# Data folders contain the URLs of their members. No test listens on these ports.
FIRST_PORT = 17101
COMPARE_EVERY = 4096
DAY_MS = 24 * 60 * 60 * 1000
PATIENCE_SECONDS = 60
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("TRAITWIRE_")}
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=TLS))

Call = tuple[str, Any]


def send(url: str, call: Call, token: str | None = None) -> tuple[int, Any]:
    headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
    request = urllib.request.Request(f"{url}/{call[0]}", json.dumps(call[1]).encode(), headers)
    try:
        with HTTP.open(request, timeout=PATIENCE_SECONDS) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def ask(url: str, method: str, **arguments: Any) -> Any:
    status, reply = send(url, (method, arguments))
    assert status == 200, f"{method} {arguments}: {reply}"
    return reply


def until(what: str, is_done: Callable[[], bool]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not is_done():
        assert time.monotonic() < end, f"waited {PATIENCE_SECONDS} s for {what}"
        time.sleep(0.05)


def record(path: Path, url: str, calls: list[Call], tokens: dict[str, str | None] | None = None) -> None:
    """Appends the calls with their replies, except for wording and for what depends on the moment."""
    with path.open("a", encoding="utf-8") as file:
        for caller, token in (tokens or {"": None}).items():
            for method, arguments in calls:
                status, reply = send(url, (method, arguments), token)
                line: dict[str, Any] = {"caller": caller, "token": token} if tokens else {}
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
                print(json.dumps(line | {"reply": reply}, ensure_ascii=False), file=file)


class Release:
    """The program of a release, a folder for its work, and the folder of the results."""

    def __init__(self, program: Path, work: Path, out: Path) -> None:
        self.program, self.work, self.out = program, work, out
        services = json.loads(self.run("schema", "list", "--json"))["services"]
        self.methods = {method["name"] for service in services for method in service["methods"]}

    def run(self, *arguments: str) -> str:
        return subprocess.check_output([self.program, *arguments], cwd=self.work, env=ENVIRONMENT, text=True)

    def has_command(self, name: str) -> bool:
        return f"\n  {name} " in self.run("--help")

    @contextmanager
    def nodes(self, name: str, count: int, *more: str) -> Iterator[list[str]]:
        """Runs nodes on the folders `name/ID`, and kills them in the end, so that they leave a log to replay."""
        urls = [f"http://127.0.0.1:{FIRST_PORT + index}" for index in range(count)]
        peers = ",".join(f"{node}={url}" for node, url in enumerate(urls, 1))
        with ExitStack() as stack:
            for node, url in enumerate(urls, 1):
                command = [str(self.program), "serve", "--listen", url.removeprefix("http://"), *more]
                command += ["--data", f"{name}/{node}"] + (["--id", str(node), "--peers", peers] if count > 1 else [])
                environment = ENVIRONMENT | {"RUST_LOG": "error"}
                process = subprocess.Popen(command, cwd=self.work, env=environment, stdout=subprocess.PIPE)
                stack.enter_context(process)
                stack.callback(process.kill)
                assert process.stdout and process.stdout.readline(), f"{command} does not listen"
            yield urls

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
    return [("get", {"key": name}) for name in sorted(keys)] + repeated


def fill(url: str, count: int) -> None:
    """Adds entries that compress well: all but the first fail, and many share a write."""
    put = {"jsonrpc": "2.0", "method": "put", "params": {"key": "filler", "value": "", "version": 0}}
    for first in range(0, count, 64):
        status, replies = send(url, ("", [put | {"id": number} for number in range(first, min(first + 64, count))]))
        assert status == 200 and all("result" in reply for reply in replies), replies


def freeze_folders(release: Release, name: str, count: int) -> list[Call]:
    """Writes folders with a snapshot, and a log that goes beyond a comparison. Returns the calls that read them."""
    with release.nodes(name, count, "--snapshot-log-bytes", "2000") as urls:
        url = leader(urls)
        calls = write_story(release, url, "snapshot/")
        story_end = ask(url, "rsm.status")["last_log_index"]
        fill(url, 100)
        until("snapshots", lambda: all(ask(it, "rsm.status")["snapshot_index"] >= story_end for it in urls))

    def has_comparison(node: int) -> bool:
        segments = (release.work / name / str(node)).glob("wal-*")
        return any(b'"compare":{"index":%d,' % COMPARE_EVERY in path.read_bytes() for path in segments)

    with release.nodes(name, count, "--snapshot-log-bytes", "0") as urls:
        url = leader(urls)
        calls += write_story(release, url, "compared/")
        fill(url, COMPARE_EVERY - ask(url, "rsm.status")["last_log_index"])
        # A node that is alone need not compare its state.
        if count > 1:
            until("a comparison in every log", lambda: all(has_comparison(node + 1) for node in range(count)))
        calls += write_story(release, url, "tail/") + [("get", {"key": "filler"})]
        # The keys that tests add begin with `~`.
        listings: list[Call] = [("range", {"end": "~", "limit": 1000}), ("lease.list", {})]
        calls += [call for call in listings if call[0] in release.methods]
        if release.has_command("backup") and count > 1:
            release.run("backup", "--endpoints", url, "--out", str(release.out / "backup"))
        leader(urls)
        assert all(0 < ask(it, "rsm.status")["snapshot_index"] < COMPARE_EVERY for it in urls)
    release.pack(name)

    with release.nodes(name, count) as urls:
        record(release.out / f"{name}.jsonl", leader(urls), calls)
    return calls


def freeze_backup(release: Release, calls: list[Call]) -> None:
    release.run("restore", str(release.out / "backup"), "--data", "restored/1")
    with release.nodes("restored", 1) as urls:
        url = leader(urls)
        record(release.out / "backup.jsonl", url, [call for call in calls if send(url, call)[0] == 200])


def freeze_tokens(release: Release) -> None:
    (release.work / "tokens").mkdir()
    file = ["--file", "tokens/tokens.json"]
    rights = {"reader": ["--read=a/"], "writer": ["--read=a/", "--write=b/"], "admin": ["--admin"]}
    tokens: dict[str, str | None] = {"nobody": None}
    for name, flags in (rights | {"removed": ["--admin"]}).items():
        tokens[name] = json.loads(release.run("token", "add", name, "--json", *flags, *file))["token"]
    release.run("token", "remove", "removed", *file)
    release.pack("tokens")

    calls: list[Call] = [("member.list", {}), ("backup.begin", {}), ("lease.grant", {"ttl_ms": DAY_MS})]
    calls += [("member.remove", {"id": 9}), ("range", {})]
    for prefix in ["a/", "b/", "c/"]:
        key = {"key": f"{prefix}key"}
        calls += [("get", key), ("range", {"prefix": prefix}), ("put", key | {"value": "", "version": 0})]
        calls += [("delete", key | {"version": 1}), ("txn", {"then": [{"delete": key}]})]
    release.run("cert", "ca", "--dir", "certs", "--json")
    release.run("cert", "node", "1", "--host", "127.0.0.1", "--dir", "certs", "--json")
    TLS.load_verify_locations(release.work / "certs/ca.pem")
    secured = ["--ca=certs/ca.pem", "--cert=certs/node-1.pem", "--key=certs/node-1.key", "--tokens=tokens/tokens.json"]
    with release.nodes("guarded", 1, *secured) as urls:
        url = urls[0].replace("http:", "https:")
        until("a leader", lambda: send(url, ("get", {"key": "a"}), tokens["admin"])[0] == 200)
        record(release.out / "tokens.jsonl", url, calls, tokens)


def freeze_data(release: Release) -> None:
    freeze_folders(release, "one-node", 1)
    calls = freeze_folders(release, "three-nodes", 3)
    if release.has_command("backup"):
        freeze_backup(release, calls)
    if release.has_command("token"):
        freeze_tokens(release)
    (release.work / "contract").mkdir()
    release.run("schema", "bless", "--lock", "contract/rpc.lock.json")
    release.pack("contract")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit")
    parser.add_argument("--program", type=Path, help="the program of the commit; by default .ci/release builds it")
    parser.add_argument("--surface-only", action="store_true", help="keep the data, and take the surface again")
    options = parser.parse_args()
    name = subprocess.check_output(["git", "rev-parse", f"{options.commit}^{{commit}}"], cwd=ROOT, text=True)[:7]
    out = HERE / "fixtures" / name
    if out.exists() and not options.surface_only:
        parser.error(f"{out} exists: remove it to freeze {name} again")
    program = options.program or Path(subprocess.check_output([ROOT / ".ci/release", name], text=True).strip())
    if not options.surface_only:
        out.mkdir(parents=True)
        with tempfile.TemporaryDirectory() as work:
            freeze_data(Release(program.resolve(), Path(work), out))
    variables = {"TRAITWIRE_BIN": str(program.resolve()), "TRAITWIRE_FREEZE": str(out / "surface.txt")}
    test = ["cargo", "test", "--test", "releases", "surface::nothing"]
    subprocess.run(test, cwd=ROOT, env=ENVIRONMENT | variables, check=True)


if __name__ == "__main__":
    main()
