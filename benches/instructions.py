"""Counts the instructions that one node spends on a put, a get and `jobs.add`, with callgrind.

Usage: python3 benches/instructions.py DIRECTORY..., each with optimized binaries named `traitwire` and `jobs`. The
others are compared with the first. It needs valgrind.
"""

import json
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

CALLERS = 32
WAVES = 50
# The count depends on how the calls happen to fall into batches, so the lowest of some runs is taken.
RUNS = 3
START_SECONDS_MAX = 300
VALUE = "v" * 64

# The arguments of a caller's call in a wave.
Arguments = Callable[[int, int], dict[str, object]]

CASES: list[tuple[str, str, Arguments]] = [
    ("traitwire", "put", lambda caller, wave: {"key": f"key-{caller}", "value": VALUE, "version": wave}),
    ("traitwire", "get", lambda caller, _: {"key": f"key-{caller}"}),
    ("jobs", "jobs.add", lambda *_: {"task": VALUE}),
]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def is_ready(port: int) -> bool:
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        try:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except OSError:
            return False


def wait_until_ready(process: subprocess.Popen[bytes], port: int, seconds_max: float) -> None:
    deadline = time.monotonic() + seconds_max
    while not is_ready(port):
        if process.poll() is not None or time.monotonic() > deadline:
            sys.exit(f"{process.args!r} has not started")
        time.sleep(0.2)


class Node:
    """The only node of a cluster under callgrind, and its callers."""

    def __init__(self, pid: int, port: int, directory: Path) -> None:
        self.pid = pid
        self.directory = directory
        self.connections = [HTTPConnection("127.0.0.1", port) for _ in range(CALLERS)]

    def call(self, method: str, arguments: Arguments, wave: int) -> None:
        """Makes a call on each connection at once."""
        for caller, connection in enumerate(self.connections):
            body = json.dumps(arguments(caller, wave)).encode()
            connection.request("POST", f"/{method}", body, {"content-type": "application/json"})
        for connection in self.connections:
            response = connection.getresponse()
            reply = response.read()
            if response.status != 200:
                sys.exit(f"{method} has failed: {reply!r}")

    def count(self, method: str, arguments: Arguments, first_wave: int) -> float:
        """The instructions of one call, in all threads."""
        self.control("--zero")
        for wave in range(first_wave, first_wave + WAVES):
            self.call(method, arguments, wave)
        self.control("--dump")
        dump = max(self.directory.glob("counts.*"), key=lambda path: int(path.suffix[1:]))
        total = next(line for line in dump.read_text().splitlines() if line.startswith("totals:"))
        return int(total.split()[1]) / (CALLERS * WAVES)

    def control(self, option: str) -> None:
        subprocess.run(["callgrind_control", option, str(self.pid)], check=True, capture_output=True)


@contextmanager
def started(binary: Path) -> Iterator[Node]:
    port = free_port()
    with tempfile.TemporaryDirectory() as directory:
        callgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={directory}/counts"]
        options = ["--id=1", f"--peers=1=http://127.0.0.1:{port}", f"--listen=127.0.0.1:{port}", "--threads=0"]
        serve = [str(binary), "serve", *options, f"--data={directory}/data"]
        with subprocess.Popen([*callgrind, *serve], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                wait_until_ready(process, port, START_SECONDS_MAX)
                yield Node(process.pid, port, Path(directory))
            finally:
                process.kill()


def measure(build: Path) -> dict[str, float]:
    """The lowest count of each method. The gets find what the puts have written."""
    counts = {}
    for binary in dict.fromkeys(binary for binary, _, _ in CASES):
        with started(build / binary) as node:
            for method, arguments in [case[1:] for case in CASES if case[0] == binary]:
                # The first wave opens the connections, and warms the caches.
                node.call(method, arguments, 0)
                counts[method] = min(node.count(method, arguments, 1 + run * WAVES) for run in range(RUNS))
    return counts


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    builds = [(name, measure(Path(name))) for name in sys.argv[1:]]
    _, first = builds[0]
    for name, counts in builds:
        for method, count in counts.items():
            print(f"| {name} | {method} | {count:,.0f} | {count / first[method]:.3f} |")


if __name__ == "__main__":
    main()
