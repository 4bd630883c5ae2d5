"""Three nodes that know each other by host names, each on a host of its own."""

import http.client
import json
import os
import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from network import Host, NameServer

IDS = (1, 2, 3)
PORT = 7101
PATIENCE_SECONDS = 60
ELECTION_TIMEOUT = "500ms"

T = TypeVar("T")


def until(what: str, attempt: Callable[[], T | None], seconds: float = PATIENCE_SECONDS) -> T:
    """Repeats an attempt until its result is true."""
    end = time.monotonic() + seconds
    while not (result := attempt()):
        assert time.monotonic() < end, f"waited {seconds} s for {what}"
        time.sleep(0.02)
    return result


def name(node: int) -> str:
    return f"node-{node}.test"


class Nodes:
    """The script calls the nodes by address, so only they depend on DNS."""

    def __init__(self, work: Path, dns: NameServer, scheme: str) -> None:
        self.work, self.dns, self.scheme = work / scheme, dns, scheme
        self.work.mkdir()
        self.hosts: dict[int, Host] = {}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.tls = self._create_certificates() if scheme == "https" else None
        for node in IDS:
            self.place(node, f"10.77.0.{10 + node}")
        for node in IDS:
            self.start(node)

    def _create_certificates(self) -> ssl.SSLContext:
        for words in [["ca"], *(["node", str(node), "--host", name(node)] for node in IDS)]:
            subprocess.run(["traitwire", "cert", *words, "--dir", self.work], check=True, capture_output=True)
        tls = ssl.create_default_context(cafile=self.work / "ca.pem")
        tls.load_cert_chain(self.work / "node-1.pem", self.work / "node-1.key")
        tls.check_hostname = False
        return tls

    def place(self, node: int, address: str) -> None:
        self.hosts[node] = Host(name(node), address)
        self.dns.records[name(node)] = [address]

    def start(self, node: int) -> None:
        peers = ",".join(f"{it}={self.scheme}://{name(it)}:{PORT}" for it in IDS)
        own = self.work / f"node-{node}"
        words = [f"--id={node}", f"--peers={peers}", f"--listen=0.0.0.0:{PORT}", f"--data={own}"]
        words += [f"--cert={own}.pem", f"--key={own}.key", f"--ca={self.work}/ca.pem"] if self.tls else ["--insecure"]
        command = self.hosts[node].command("traitwire", "serve", f"--election-timeout={ELECTION_TIMEOUT}", *words)
        with self.log(node).open("w") as log:
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes.pop(node).wait()

    def unplug(self, node: int) -> None:
        """Ends a node and its host without closing its connections."""
        self.hosts.pop(node).remove()
        self.kill(node)

    def log(self, node: int) -> Path:
        return self.work / f"node-{node}.log"

    def threads(self, node: int) -> int:
        return len(os.listdir(f"/proc/{self.processes[node].pid}/task"))

    def call(self, node: int, method: str, **arguments: object) -> Any:
        """The reply, or None after any failure."""
        address = self.hosts[node].address
        connection = http.client.HTTPConnection(address, PORT, timeout=5)
        if self.tls:
            connection = http.client.HTTPSConnection(address, PORT, timeout=5, context=self.tls)
        try:
            connection.request("POST", f"/{method}", json.dumps(arguments), {"content-type": "application/json"})
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else None
        except OSError:
            return None
        finally:
            connection.close()

    def write(self, node: int) -> None:
        key = str(time.time_ns())
        until(f"a write at node {node}", lambda: bool(self.call(node, "put", key=key, value="", version=0)))

    def settle(self) -> int:
        """Waits until all nodes follow one leader and forward writes to it, and returns that leader."""

        def leader() -> int | None:
            known = {(self.call(node, "rsm.status") or {}).get("leader") for node in IDS}
            return known.pop() if len(known) == 1 else None

        until("a leader of all nodes", leader)
        for node in IDS:
            self.write(node)
        return until("a leader of all nodes", leader)
