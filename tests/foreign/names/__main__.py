"""Usage: python3 -m names DIRECTORY ROUNDS, with `traitwire` and `haproxy` in the path."""

import json
import statistics
import subprocess
import sys
import time
from pathlib import Path

from network import GATEWAY, Host, NameServer, isolate

from .nodes import IDS, PATIENCE_SECONDS, PORT, Nodes, name, until

SLOW_SECONDS = 5.0
FAILOVER_RATIO_MAX = 1.5
# Longer than a node takes to refresh its addresses, so that lookups hang when the leader dies.
OUTAGE_SECONDS = 2.5
# Longer than a lookup without an answer, and than idle connections are kept.
LONG_OUTAGE_SECONDS = 20
# One lookup for each name, and two threads for the disk.
MORE_THREADS_MAX = len(IDS) + 2
STOP_SECONDS_MAX = 3
FOUND_SECONDS_MAX = 12
COMMAND_SECONDS_MAX = 2.5


def set_dns(dns: NameServer, mode: str) -> None:
    dns.delay_seconds, dns.silent = SLOW_SECONDS if mode == "slow" else 0, mode == "silent"


def followers(leader: int) -> list[int]:
    return [node for node in IDS if node != leader]


def failover_seconds(nodes: Nodes, mode: str) -> float:
    """The time from the leader's death until both other nodes have acknowledged a write."""
    nodes.settle()
    set_dns(nodes.dns, mode)
    time.sleep(OUTAGE_SECONDS)
    leader, began = nodes.settle(), time.monotonic()
    nodes.kill(leader)
    for node in followers(leader):
        nodes.write(node)
    seconds = time.monotonic() - began
    set_dns(nodes.dns, "working")
    nodes.start(leader)
    return seconds


def check_failover(nodes: Nodes, rounds: int) -> None:
    times: dict[str, list[float]] = {"working": [], "slow": [], "silent": []}
    for _ in range(rounds):
        for mode, seconds in times.items():
            seconds.append(failover_seconds(nodes, mode))
    for mode, seconds in times.items():
        median = statistics.median(seconds)
        print(f"failover with {mode} DNS: median {median:.2f} s, longest {max(seconds):.2f} s")
        assert median <= FAILOVER_RATIO_MAX * statistics.median(times["working"]), times


def check_new_addresses(nodes: Nodes) -> None:
    first, second = followers(nodes.settle())
    for what, moves in [
        ("silent", {first: "10.77.0.21"}),
        ("another node's", {first: nodes.hosts[second].address, second: "10.77.0.21"}),
    ]:
        before = dict(nodes.dns.records)
        for node in moves:
            nodes.unplug(node)
        for node, address in moves.items():
            nodes.place(node, address)
        # DNS lags behind, so that the nodes connect to the old addresses first.
        after, nodes.dns.records = nodes.dns.records, before
        for node in moves:
            nodes.start(node)
        time.sleep(2 * OUTAGE_SECONDS)
        nodes.dns.records, began = after, time.monotonic()
        nodes.settle()
        until("all nodes to reach each other", lambda: all(reaches_peers(nodes, node) for node in IDS))
        seconds = time.monotonic() - began
        print(f"{nodes.scheme}: a peer whose old address is {what} is found after {seconds:.1f} s")
        assert seconds <= FOUND_SECONDS_MAX


def reaches_peers(nodes: Nodes, node: int) -> bool:
    return (nodes.call(node, "rsm.overview", probe_ms=500) or {}).get("unreachable") == []


def check_long_outage(nodes: Nodes) -> None:
    """Calls to a dead peer go on throughout, and each wants a new connection. Stops the nodes."""
    leader = nodes.settle()
    left = followers(leader)
    before = most = max(map(nodes.threads, left))
    set_dns(nodes.dns, "silent")
    nodes.kill(leader)
    for _ in range(LONG_OUTAGE_SECONDS):
        time.sleep(1)
        most = max(most, *map(nodes.threads, left))
    print(f"threads: {before} with working DNS, at most {most} without")
    assert most <= before + MORE_THREADS_MAX
    for node in left:
        nodes.write(node)
        assert "DNS lookup" in nodes.log(node).read_text()
    for node in left:
        nodes.processes[node].terminate()
        assert nodes.processes[node].wait(STOP_SECONDS_MAX) == 0


def check_operator(nodes: Nodes) -> None:
    """Runs commands through a tunnel and two balancers, on a host whose packets to the nodes vanish."""
    desk = Host("desk", "10.77.0.99")
    for host in nodes.hosts.values():
        desk.run("ip", "neighbour", "add", host.address, "lladdr", "02:00:00:00:00:00", "dev", "eth0")
    proxies = {8001: ("tcp", IDS[:1]), 8002: ("tcp", IDS[:]), 8003: ("http", IDS[:])}
    lines = ["defaults", "balance roundrobin", "timeout connect 1s", "timeout client 1m", "timeout server 1m"]
    for port, (mode, ids) in proxies.items():
        lines += [f"listen port-{port}", f"mode {mode}", f"bind {GATEWAY}:{port}"]
        lines += [f"server node-{node} {nodes.hosts[node].address}:{PORT}" for node in ids]
    (nodes.work / "haproxy.cfg").write_text("\n".join([*lines, ""]))
    subprocess.run(["haproxy", "-D", "-n", "100", "-f", nodes.work / "haproxy.cfg"], check=True)

    def run(port: int, *words: str) -> tuple[str, float]:
        command = desk.command("traitwire", *words, f"--endpoints=http://{GATEWAY}:{port}")
        began = time.monotonic()
        return subprocess.check_output(command, text=True, timeout=PATIENCE_SECONDS), time.monotonic() - began

    for port, (mode, ids) in proxies.items():
        run(port, "member", "transfer", "2")
        run(port, "member", "remove", "3")
        nodes.kill(3)
        (nodes.work / "node-3").rename(nodes.work / f"removed-{port}")
        nodes.start(3)
        until("the empty node", lambda: bool(nodes.call(3, "rsm.status")))
        run(port, "member", "add", f"http://{name(3)}:{PORT}")
        until("a member without problems", lambda: not nodes.call(3, "rsm.status").get("problem"))
        shown, seconds = run(port, "status", "--strict", "--json", "--timeout=20")
        assert sorted(json.loads(line)["id"] for line in shown.splitlines()) == list(IDS), shown
        seconds = max(seconds, run(port, "member", "list")[1])
        print(f"status and member list through a {mode} proxy for {len(ids)} of the nodes: at most {seconds:.2f} s")
        assert seconds <= COMMAND_SECONDS_MAX


def main() -> None:
    # By default, the resolver would give up just as a slow answer arrives.
    isolate(options="timeout:7")
    work, rounds, dns = Path(sys.argv[1]).resolve(), int(sys.argv[2]), NameServer()

    set_dns(dns, "slow")
    plain = Nodes(work, dns, "http")
    plain.settle()
    print("a cluster bootstraps with slow DNS")
    set_dns(dns, "working")
    check_new_addresses(plain)
    check_operator(plain)
    for node in IDS:
        plain.unplug(node)

    secured = Nodes(work, dns, "https")
    check_new_addresses(secured)
    check_failover(secured, rounds)
    check_long_outage(secured)


main()
