"""Runs every check of `/mcp`.

The arguments are a directory for files and logs, and the number of kills. `.ci/mcp` installs the clients there.
"""

import signal
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import conformance
import secured
import shapes
from processes import Cluster, cleanup, spawn, wait_until

failures: list[str] = []


def check(name: str, function: Callable[..., str], *arguments: Any) -> None:
    """The function returns its figures, or fails an assertion."""
    started = time.monotonic()
    try:
        print(f"mcp: {name}: ok: {function(*arguments)} ({time.monotonic() - started:.0f} s)", flush=True)
    except AssertionError:
        print(f"mcp: {name}: FAILED: {traceback.format_exc()}", flush=True)
        failures.append(name)


def start_example(work: Path, name: str) -> str:
    log = work / f"{name}.log"
    spawn([name], log)
    wait_until(f"{name} prints its URL", lambda: "\n" in log.read_text())
    return log.read_text().splitlines()[0] + "/mcp"


def main(work: Path, kills: int) -> None:
    url = start_example(work, "every_shape")
    for client, (_, revisions) in shapes.CLIENTS.items():
        for revision in revisions:
            check(f"every shape, {client}, {revision}", shapes.check, work, client, url, revision)
    url = start_example(work, "mcp_conformance")
    for revision in shapes.REVISIONS:
        check(f"conformance, {revision}", conformance.check, work, url, revision)
    with cleanup:
        check("the commands of the page", secured.check_page, work)
    with cleanup:
        check("the store", secured.check_store, work)
    jobs = Cluster("jobs", work / "jobs", "--command")
    check("permissions", secured.check_permissions, jobs)
    check("idempotency keys", secured.check_kills, jobs, kills)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with cleanup:
        main(Path(sys.argv[1]), int(sys.argv[2]))
    sys.exit(f"mcp: {len(failures)} checks have failed; the logs are in {sys.argv[1]}" if failures else 0)
