"""Measures how the CPU time and the memory of a call grow with ten times the input, for each shape of arguments.

Usage: python3 benches/growth.py DIRECTORY, with optimized binaries named `traitwire` and `shapes`. It exits with 1 if
either grows more than twelve times.
"""

import gzip
import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from instructions import free_port, wait_until_ready

GROWTH_MAX = 12
ROUNDS = 7
START_SECONDS_MAX = 30
# Below this, the peak of a process shows the steps of its allocator, and not the call.
PEAK_BYTES_MIN = 1 << 20


@dataclass(frozen=True)
class Case:
    name: str
    binary: str
    method: str
    # The larger input has this many elements, and the smaller one a tenth.
    count: int
    body: Callable[[int], bytes]
    status: int = 200
    is_gzip: bool = False


def repeated(before: str, element: str, after: str) -> Callable[[int], bytes]:
    return lambda count: f"{before}[{','.join([element] * count)}]{after}".encode()


def padded_gzip(count: int) -> bytes:
    """A small call behind `4 * count` empty blocks."""
    plain = gzip.compress(b'{"key":"a"}')
    return plain[:10] + b"\x02\x08\x20\x80\x00" * count + plain[10:]


def numbers(count: int) -> bytes:
    return json.dumps({"numbers": list(range(count))}).encode()


DEEP = "[" * 100 + "]" * 100
CASES = [
    Case("a list of small structs", "shapes", "shapes.listed", 60_000, repeated('{"rows":', "{}", "}")),
    Case("flattened", "shapes", "shapes.flattened", 30_000, repeated('{"rows":', "{}", "}")),
    Case("tagged", "shapes", "shapes.tagged", 30_000, repeated('{"tagged":{"kind":"rows","rows":', "{}", "}}")),
    Case("untagged, deep", "shapes", "shapes.untagged", 200, repeated('{"trees":', DEEP, "}")),
    Case("any JSON, deep", "shapes", "shapes.any", 2_000, repeated('{"values":', DEEP, "}")),
    Case("a set with `validate`", "shapes", "plain.distinct", 400_000, numbers),
    Case("unknown fields of `txn`", "traitwire", "txn", 100_000, repeated('{"z":', '{"a":0}', "}"), status=400),
    Case("padded gzip", "traitwire", "get", 800_000, padded_gzip, is_gzip=True),
]


class Node:
    def __init__(self, pid: int, port: int) -> None:
        self.process = Path(f"/proc/{pid}")
        self.port = port

    def cpu_seconds(self) -> float:
        return sum(int(path.read_text().split()[0]) for path in self.process.glob("task/*/schedstat")) / 1e9

    def peak_bytes(self) -> int:
        lines = (self.process / "status").read_text().splitlines()
        return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmHWM:"))

    def call(self, case: Case, count: int) -> None:
        headers = {"content-encoding": "gzip"} if case.is_gzip else {}
        with closing(HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request("POST", f"/{case.method}", case.body(count), headers)
            response = connection.getresponse()
            reply = response.read()
        if response.status != case.status or b"once decoded" in reply:
            sys.exit(f"{case.name} has failed: {reply!r}")


@contextmanager
def started(binary: Path) -> Iterator[Node]:
    port = free_port()
    with tempfile.TemporaryDirectory() as directory:
        options = ["--id=1", f"--peers=1=http://127.0.0.1:{port}", f"--listen=127.0.0.1:{port}", f"--data={directory}"]
        with subprocess.Popen([binary, "serve", *options], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as node:
            try:
                wait_until_ready(node, port, START_SECONDS_MAX)
                yield Node(node.pid, port)
            finally:
                node.kill()


def measure(build: Path, case: Case, count: int) -> tuple[float, int]:
    """The CPU time of one call in a new node, and by how much it raises the peak of the node's memory."""
    with started(build / case.binary) as node:
        # The first call derives the schemas.
        node.call(case, 1)
        cpu_before = node.cpu_seconds()
        peak_before = node.peak_bytes()
        node.call(case, count)
        return node.cpu_seconds() - cpu_before, max(node.peak_bytes() - peak_before, PEAK_BYTES_MIN)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    build = Path(sys.argv[1])
    worst = 0.0
    print("| arguments | CPU time | times that of a tenth | memory | times that of a tenth |")
    for case in CASES:
        rounds = [(measure(build, case, case.count // 10), measure(build, case, case.count)) for _ in range(ROUNDS)]
        cpu = statistics.median(large[0] for _, large in rounds)
        peak = statistics.median(large[1] for _, large in rounds)
        cpu_growth = statistics.median(large[0] / small[0] for small, large in rounds)
        peak_growth = statistics.median(large[1] / small[1] for small, large in rounds)
        print(f"| {case.name} | {cpu * 1e3:.0f} ms | {cpu_growth:.1f} | {peak / (1 << 20):.0f} MiB | {peak_growth:.1f} |")
        worst = max(worst, cpu_growth, peak_growth)
    if worst > GROWTH_MAX:
        sys.exit(f"something grows {worst:.1f} times")


if __name__ == "__main__":
    main()
