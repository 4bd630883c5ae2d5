"""Measures what the clients do behind a proxy that refuses calls, and after the kill of a leader.

Usage: python3 benches/refusals.py DIRECTORY [OLD_TRAITWIRE]. The directory has the binaries `traitwire` and `jobs`. It
needs nginx, Node 22.18 or later, and httpx. With the binary of another release, it also compares `kv put` with that.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from instructions import free_port, is_ready

CALLS = 270
CALLS_PER_SECOND = 6
KILLS = 30
START_SECONDS_MAX = 60

NGINX = """
daemon off; pid nginx.pid; error_log /dev/null; events {{}}
http {{
  access_log requests.log;
  limit_req_zone $server_port zone=all:1m rate=4r/s;
  server {{
    listen 127.0.0.1:{port};
    add_header Retry-After 5 always;
    location / {{ limit_req zone=all burst=4 nodelay; proxy_pass http://127.0.0.1:{node}; }}
  }}
}}
"""

# Each of these offers its calls at a steady rate, and prints how many have succeeded.
TYPESCRIPT = f"""
import {{ Client }} from "./client.mts";
const client = new Client([process.argv[2]]);
const calls = [];
for (let count = 0; count < {CALLS}; count++) {{
  calls.push(client.jobs.add({{ task: "print" }}).then(() => 1, () => 0));
  await new Promise((resolve) => setTimeout(resolve, 1000 / {CALLS_PER_SECOND}));
}}
console.log((await Promise.all(calls)).filter(Boolean).length);
"""
PYTHON = f"""
import asyncio, sys, client
async def main():
    jobs = client.AsyncClient(sys.argv[1], concurrency={CALLS}).jobs
    calls = []
    for _ in range({CALLS}):
        calls.append(asyncio.ensure_future(jobs.add(task="print")))
        await asyncio.sleep(1 / {CALLS_PER_SECOND})
    print(sum(isinstance(result, int) for result in await asyncio.gather(*calls, return_exceptions=True)))
asyncio.run(main())
"""


@contextmanager
def running(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.terminate()


def wait_until_ready(port: int) -> None:
    deadline = time.monotonic() + START_SECONDS_MAX
    while not is_ready(port):
        if time.monotonic() > deadline:
            sys.exit(f"the node at port {port} is not ready")
        time.sleep(0.1)


def overload(jobs: Path, work: Path) -> None:
    node = free_port()
    with running([str(jobs), "serve", "--listen", f"127.0.0.1:{node}", "--data", str(work / "jobs")]):
        wait_until_ready(node)
        urllib.request.urlretrieve(f"http://127.0.0.1:{node}/_schema/public/client.ts", work / "client.mts")
        urllib.request.urlretrieve(f"http://127.0.0.1:{node}/_schema/public/client.py", work / "client.py")
        (work / "offer.mts").write_text(TYPESCRIPT)
        (work / "offer.py").write_text(PYTHON)
        for name, command in [("TypeScript", ["node", "offer.mts"]), ("Python", [sys.executable, "offer.py"])]:
            port = free_port()
            (work / "nginx.conf").write_text(NGINX.format(port=port, node=node))
            with running(["nginx", "-p", str(work), "-c", "nginx.conf"]):
                wait_until_ready(port)
                (work / "requests.log").write_text("")
                done = int(subprocess.check_output([*command, f"http://127.0.0.1:{port}"], cwd=work))
            requests = len((work / "requests.log").read_text().splitlines())
            print(f"{name}: {requests / CALLS:.2f} requests for each call; {done} of {CALLS} calls succeed")


def leader_of(port: int) -> int:
    request = urllib.request.Request(f"http://127.0.0.1:{port}/rsm.status", b"{}", {"content-type": "application/json"})
    with urllib.request.urlopen(request) as response:
        return int(json.load(response)["leader"])


def failover(binaries: list[Path], work: Path) -> None:
    """The nodes run the first binary. The clients take turns."""
    ports = {node: free_port() for node in (1, 2, 3)}
    urls = {node: f"http://127.0.0.1:{port}" for node, port in ports.items()}
    peers = ",".join(f"{node}={url}" for node, url in urls.items())
    seconds: list[list[float]] = [[] for _ in binaries]
    with ExitStack() as stack:

        def start(node: int) -> subprocess.Popen[bytes]:
            options = ["--id", str(node), "--listen", f"127.0.0.1:{ports[node]}", "--data", str(work / str(node))]
            return stack.enter_context(running([str(binaries[0]), "serve", *options, "--peers", peers]))

        processes = {node: start(node) for node in ports}
        for kill in range(KILLS * len(binaries)):
            for port in ports.values():
                wait_until_ready(port)
            leader = leader_of(ports[1])
            processes[leader].kill()
            processes[leader].wait()
            turn = kill % len(binaries)
            put = [str(binaries[turn]), "kv", "put", f"key-{kill}", "value", "--endpoints", ",".join(urls.values())]
            began = time.monotonic()
            subprocess.run(put, check=True, stdout=subprocess.DEVNULL)
            seconds[turn].append(time.monotonic() - began)
            processes[leader] = start(leader)
    for binary, times in zip(binaries, seconds):
        low, median, high = (1_000 * quartile for quartile in statistics.quantiles(times))
        print(f"{binary}: a put succeeds {median:.0f} ms after the kill; quartiles {low:.0f} and {high:.0f} ms")


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    directory = Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory() as work:
        overload(directory / "jobs", Path(work))
        if len(sys.argv) == 3:
            failover([directory / "traitwire", Path(sys.argv[2]).resolve()], Path(work))


if __name__ == "__main__":
    main()
