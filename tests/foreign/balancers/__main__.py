"""Puts, locks, backups, a watch and an archiver through each kind of load balancer, during a leader transfer and a kill."""

import json
import os
import statistics
import subprocess
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from network import GATEWAY, Host, isolate

from .site import BALANCERS, NODES, WAIT_SECONDS_MAX, Site, spawn, wait_until

HOLDERS = 20
BACKUPS = 12
WRITERS = 4
# A lease must outlast the failover, which takes seconds on a busy machine.
LEASE_SECONDS = 30
# Longer than the lease of a lock, so that a holder that cannot renew it is noticed.
HOLD_SECONDS_MIN = LEASE_SECONDS + 2
TUNNEL_RUNS = 21


def check_balancer(site: Site, kind: str, puts: int) -> None:
    """Every second command runs where packets to the nodes vanish."""
    url = f"https://{GATEWAY}:{BALANCERS[kind]}"

    def client(number: int) -> Host:
        return site.outside if number % 2 else site.inside

    def run(number: int, *words: str) -> str:
        return site.run(client(number), url, *words)

    def put(number: int) -> None:
        # This fails if the key exists, and so if the put runs twice.
        run(number, "kv", "put", f"{kind}/{number}", "v")

    def backup(number: int) -> None:
        file = f"{kind}-{number}.backup"
        run(number, "backup", "--out", file)
        run(number, "debug", "snapshot", file)

    def watched() -> list[str]:
        lines = Path(f"{kind}.watch").read_text().split("\n")[:-1]
        return sorted(change["key"] for change in map(json.loads, lines) if "key" in change)

    with open(f"{kind}.watch", "w") as out:
        watch = subprocess.Popen(site.command(site.outside, url, "kv", "watch", f"{kind}/", "--initial"), stdout=out)
    archive = Path(f"{kind}.archive")
    archive.mkdir()
    archiver = spawn(site.command(site.outside, url, "backup", "--follow", f"--out={archive}"), f"{archive}.log")
    wait_until("the archive has a backup", lambda: any(archive.glob("*.backup")))
    holders = []
    for number in range(HOLDERS):
        words = ["lock", f"lock-{number}", f"--ttl={LEASE_SECONDS}", "--", "sh", "-c", "echo && cat"]
        lock = site.command(client(number), url, *words)
        holder = subprocess.Popen(lock, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        # One at a time: on a slow machine, a proxy needs longer for the handshakes of all than `lock` waits.
        assert holder.stdout and holder.stdout.readline(), f"holder {number} has not got its lock"
        holders.append(holder)
    backups_at = {puts * number // BACKUPS: number for number in range(BACKUPS)}
    with ThreadPoolExecutor(WRITERS) as pool:
        commands: list[Future[None]] = []
        for number in range(puts):
            commands.append(pool.submit(put, number))
            if number in backups_at:
                commands.append(pool.submit(backup, backups_at[number]))
        commands[puts // 6].result()
        run(1, "member", "transfer")
        commands[puts // 3].result()
        killed, killed_at = site.kill_leader(), time.monotonic()
        commands[puts * 2 // 3].result()
        site.start(killed)
    failures = [str(error) for command in commands if (error := command.exception())]
    assert not failures, "\n".join(failures)
    time.sleep(max(0, killed_at + HOLD_SECONDS_MIN - time.monotonic()))
    for holder in holders:
        holder.communicate(timeout=WAIT_SECONDS_MAX)
        assert holder.returncode == 0, f"a holder has exited with {holder.returncode}"
    keys = sorted(f"{kind}/{number}" for number in range(puts))
    wait_until("the watch has seen each key once", lambda: watched() == keys)
    watch.kill()
    assert sorted(json.loads(line)["key"] for line in run(1, "kv", "export", f"{kind}/").splitlines()) == keys
    archiver.terminate()
    assert archiver.wait(WAIT_SECONDS_MAX) == 0, "the archiver has not saved the last calls"
    archived = site.run(site.outside, None, "log", str(archive))
    assert all(f'"{key}"' in archived for key in keys), "the archive lacks a put"
    done = f"{puts} puts, {HOLDERS} locks, {len(backups_at)} backups, a watch and an archive"
    print(f"{kind}: {done}, without a failure", flush=True)


def measure_tunnel(site: Site) -> None:
    """Prints how long commands take through a tunnel to a follower, as a multiple of their time at the leader."""
    leader = site.leader()
    ways = [(site.outside, site.tunnel_to(leader % len(NODES) + 1)), (site.inside, site.url(leader))]
    Path("keys.jsonl").write_text('{"key":"tunnel","value":"v"}\n')
    commands = ["kv put tunnel v --force", "kv get tunnel", "kv list tunnel", "kv export tunnel"]
    commands += ["kv import keys.jsonl", "lock door -- true", "backup --out b --force", "status", "member list"]
    for command in commands:
        seconds: list[list[float]] = [[], []]
        for _ in range(TUNNEL_RUNS):
            for times, (host, url) in zip(seconds, ways):
                began = time.monotonic()
                site.run(host, url, *command.split())
                times.append(time.monotonic() - began)
        tunnel, direct = (statistics.median(times) for times in seconds)
        print(f"tunnel: `{command}` takes {tunnel / direct:.2f} times {direct * 1000:.0f} ms", flush=True)


def main() -> None:
    isolate()
    os.chdir(sys.argv[1])
    site = Site()
    measure_tunnel(site)
    # So that a backup has several chunks.
    Path("large").write_text("v" * (1 << 20))
    site.run(site.inside, site.url(1), "kv", "put", "large", "--file=large")
    for kind in BALANCERS:
        check_balancer(site, kind, int(sys.argv[2]))


main()
