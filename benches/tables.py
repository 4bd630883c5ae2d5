"""Prints the tables of docs/benchmarks.md from the rows that `benches/figures` has left in a folder.

Exits with 1 if an operation has failed, since that distorts the other figures.
"""

import json
import math
import statistics
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

Row = dict[str, Any]
Figure = Callable[[Row], float | None]
Table = list[list[str]]

PUTS = ["traitwire put-if-version", "etcd put-if-version", "etcd put"]
GETS = ["traitwire get", "etcd get", ""]


def number(value: float) -> str:
    """Rounds to three significant digits; the spread is wider than that."""
    if value == 0:
        return "0"
    decimals = 2 - math.floor(math.log10(value))
    return f"{round(value, decimals):,.{max(decimals, 0)}f}"


def spread(values: Sequence[float | None]) -> str:
    """The median, and the lowest and highest value. A run without any success has no latency."""
    known = [value for value in values if value is not None]
    if not known:
        return ""
    return f"{number(statistics.median(known))} ({number(min(known))}–{number(max(known))})"


def cells(rows: list[Row], names: list[str], callers: int, figure: Figure) -> list[str]:
    runs = [row for row in rows if row["concurrency"] == callers]
    return [spread([figure(row) for row in runs if row["name"] == name]) for name in names]


def rate(row: Row) -> float:
    return float(row["calls_per_second"])


def milliseconds(field: str) -> Figure:
    return lambda row: None if row[field] is None else row[field] / 1e3


def processor_us(row: Row) -> float | None:
    return float(row["client_cpu_us"] + row["servers_cpu_us"]) if rate(row) else None


def store(rows: list[Row]) -> Table:
    puts = [PUTS[0], "traitwire-grpc put-if-version", *PUTS[1:]]
    gets = [GETS[0], "traitwire-grpc get", *GETS[1:]]
    lines: list[tuple[str, list[str], list[int], Figure]] = [
        ("puts a second", puts, [1, 64, 256], rate),
        ("gets a second", gets, [1, 64, 256], rate),
        ("median latency of a put, ms", puts, [1], milliseconds("p50_us")),
        ("p99 latency of a put, ms", puts, [256], milliseconds("p99_us")),
        ("CPU time of a put, µs", puts, [256], processor_us),
    ]
    table = [["", "callers", "Traitwire, in batches", "Traitwire, gRPC", "etcd", "etcd, plain put"]]
    for label, names, counts, figure in lines:
        table += [[label, str(callers), *cells(rows, names, callers, figure)] for callers in counts]
    return table


def connections(rows: list[Row]) -> Table:
    table = [["", "callers", "Traitwire", "etcd", "etcd, plain put"]]
    for node, counts in [("the leader", [1, 64, 256]), ("a follower", [256])]:
        for op, cases in [("puts", PUTS), ("gets", GETS)]:
            label, names = f"{op} a second at {node}", [f"{case}, at {node}" for case in cases]
            table += [[label, str(callers), *cells(rows, names, callers, rate)] for callers in counts]
    return table


def lists(rows: list[Row]) -> Table:
    names = ["traitwire range", "etcd range"]
    return [["", "Traitwire", "etcd"], ["lists a second", *cells(rows, names, 64, rate)]]


def large(rows: list[Row]) -> Table:
    names = [f"{name}, 65536 B" for name in [*PUTS, "bare put"]]
    return [
        ["", "Traitwire", "etcd", "etcd, plain put", "bare round"],
        ["puts a second", *cells(rows, names, 256, rate)],
        ["p99 latency, ms", *cells(rows, names, 256, milliseconds("p99_us"))],
    ]


def calls(rows: list[Row]) -> Table:
    labels = {
        "traitwire": "Traitwire, HTTP",
        "traitwire-websocket": "Traitwire, WebSocket",
        "jsonrpsee-websocket": "jsonrpsee, WebSocket",
        "tarpc-bincode": "tarpc, bincode",
        "handwritten": "axum and reqwest",
    }
    table = [["calls a second", "1 caller", "16 callers", "256 callers"]]
    for name, label in labels.items():
        table.append([label, *(cells(rows, [name], callers, rate)[0] for callers in [1, 16, 256])])
    return table


def streams(rows: list[Row]) -> Table:
    table = [["", "items a second"]]
    for peer, label in [("traitwire", "Traitwire"), ("jsonrpsee", "jsonrpsee")]:
        table.append([label, spread([row["items_per_second"] for row in rows if row["peer"] == peer])])
    return table


def grpc(rows: list[Row]) -> Table:
    calls = [row for row in rows if "name" in row]
    lines = [
        ("small calls a second", ["traitwire-grpc", "tonic"], [1, 64, 256]),
        ("the same, a connection each", ["traitwire-grpc-connections", "tonic-connections"], [256]),
        ("replies of 100 entries a second", ["traitwire-grpc-lists", "tonic-lists"], [64]),
    ]
    table = [["", "callers", "Traitwire", "tonic"]]
    for label, names, counts in lines:
        table += [[label, str(callers), *cells(calls, names, callers, rate)] for callers in counts]
    items = [spread([row["items_per_second"] for row in rows if row.get("peer") == peer]) for peer in lines[0][1]]
    return [*table, ["items of a stream a second", "1", *items]]


def failover(rows: list[Row]) -> Table:
    times = [time for row in rows for time in row["all_ms"]]
    return [["", f"{len(times)} kills"], ["time until a put succeeds, ms", spread(times)]]


def keys(rows: list[Row]) -> Table:
    lines: dict[str, Figure] = {
        "memory of the largest node, MiB": lambda row: float(row["resident_mib"]),
        "puts a second, 256 callers": lambda row: rate(row["puts"][0]),
        "a restarted follower answers after, s": lambda row: float(row["restarted"]["answers_ms"]) / 1e3,
        "a restarted follower has caught up after, s": lambda row: float(row["restarted"]["applied_ms"]) / 1e3,
        "a follower without data has caught up after, s": lambda row: float(row["refilled"]["applied_ms"]) / 1e3,
    }
    body = [[label, spread([figure(row) for row in rows])] for label, figure in lines.items()]
    return [["", f"{rows[0]['keys']:,} keys"], *body]


def threads(rows: list[Row]) -> Table:
    cases = {
        "JSON": "traitwire --threads 0, json",
        "MCP": "traitwire --threads 0, mcp",
        "JSON, `--threads 4`": "traitwire --threads 4, json",
        "gRPC, `--threads 4`": "traitwire --threads 4, grpc",
        "etcd, gRPC": "etcd, grpc",
    }
    table = [["", "", "calls a second", "process, µs", "main thread, µs", "busiest thread, µs"]]
    for op, names in [("put", cases), ("get", cases | {"bare hyper": "bare hyper, json"})]:
        for label, name in names.items():
            runs = [row for row in rows if (row["name"], row["op"]) == (name, op)]
            fields = ["calls_per_second", "process_us"]
            fields += ["main_thread_us", "busiest_thread_us"] if name.startswith("traitwire") else ["", ""]
            table.append([op, label, *(spread([row.get(field) for row in runs]) for field in fields)])
    return table


SECTIONS: list[tuple[str, Callable[[list[Row]], Table]]] = [
    ("Callers that share a client", store),
    ("Callers that share nothing", connections),
    ("CPU time by thread", threads),
    ("Lists", lists),
    ("Large values", large),
    ("A million keys", keys),
    ("Failover", failover),
    ("Calls", calls),
    ("Streams", streams),
    ("gRPC", grpc),
]


def runs(rows: list[Row]) -> int:
    """Each run has the same cases, so this counts the rows of the first case."""
    cases = [(row.get("name"), row.get("op"), row.get("peer"), row.get("concurrency")) for row in rows]
    return cases.count(cases[0])


def errors(row: Row) -> int:
    return int(row.get("errors", 0)) + sum(errors(puts) for puts in row.get("puts", []))


def main(folder: Path) -> int:
    machine = (folder / "machine.md").read_text()
    print(f"## The machine\n\n{machine}", end="")
    has_failures = False
    for heading, make in SECTIONS:
        path = folder / f"{make.__name__}.jsonl"
        rows = [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
        if not rows:
            continue
        head, *body = make(rows)
        print(f"\n## {heading}\n")
        for line in [head, ["---"] + ["---:"] * (len(head) - 1), *body]:
            print(f"| {' | '.join(line)} |")
        failed = sum(errors(row) for row in rows)
        # The benchmark of streams ends at the first error instead of counting them.
        print(f"\nRuns: {runs(rows)}. Failed operations: {failed}.")
        has_failures |= failed > 0
    return int(has_failures)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
