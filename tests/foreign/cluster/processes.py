"""A secured cluster on this machine, and the processes around it."""

import http.client
import json
import random
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

# How long anything may take before it counts as stuck.
WAIT_SECONDS_MAX = 90
# How long nodes are paused before a kill. It is below the election timeout.
PAUSE_SECONDS = 0.3
# Below the ports of outgoing connections, so that none takes the port of a killed node.
PORTS = iter(random.sample(range(17000, 19000), 2000))
SHARED_NAME = "counter.internal"
NETWORK_ERRORS = (OSError, http.client.HTTPException)

# Kills every process that `spawn` has started.
cleanup = ExitStack()


def spawn(command: list[str], log: Path, **options: Any) -> "subprocess.Popen[str]":
    """Starts a process in the directory of its log."""
    with log.open("a") as file:
        options.setdefault("stdout", file)
        process = subprocess.Popen(command, cwd=log.parent, stderr=file, text=True, **options)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    return process


def run(directory: Path, *command: str) -> str:
    return subprocess.check_output(command, cwd=directory, text=True, timeout=WAIT_SECONDS_MAX)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except NETWORK_ERRORS:
            pass
        time.sleep(0.1)
    raise TimeoutError(f"waited {WAIT_SECONDS_MAX} s until {what}")


def free_address() -> str:
    for port in PORTS:
        with socket.socket() as listener:
            try:
                listener.bind(("127.0.0.1", port))
            except OSError:
                continue
            return f"127.0.0.1:{port}"
    raise OSError("no port is free")


class Cluster:
    """The directory of the nodes also has what callers and proxies need: ca.pem, shop.token and proxy.pem."""

    def __init__(self, binary: str, directory: Path, permission: str, size: int = 3) -> None:
        directory.mkdir()
        self.binary, self.directory = binary, directory
        self.addresses = [free_address() for _ in range(size)]
        self.nodes: dict[str, subprocess.Popen[str]] = {}
        # When each node was last found ready after a start. A killed node has no entry.
        self.up_since: dict[str, float] = {}
        self.leader = ""
        run(directory, binary, "cert", "ca", "--dir=.")
        for number in "1239":
            run(directory, binary, "cert", "node", number, "--dir=.", f"--host=127.0.0.1,{SHARED_NAME}")
        (directory / "proxy.pem").write_text(run(directory, "cat", "node-9.pem", "node-9.key"))
        self.token = run(directory, binary, "token", "add", "shop", permission).strip()
        (directory / "shop.token").write_text(self.token)
        self.tls = ssl.create_default_context(cafile=directory / "ca.pem")
        self.start(*self.addresses)
        # Callers tell the leader from followers by this, and begin before the first kill.
        wait_until("a node leads", self.find_leader)

    def start(self, *addresses: str) -> None:
        peers = ",".join(f"{number}=https://{it}" for number, it in enumerate(self.addresses, 1))
        for address in addresses:
            name = f"node-{self.addresses.index(address) + 1}"
            command = [self.binary, "serve", f"--listen={address}", f"--data={name}", f"--peers={peers}"]
            command += ["--ca=ca.pem", f"--cert={name}.pem", f"--key={name}.key", "--tokens=tokens.json"]
            command += [f"--allow-host={SHARED_NAME}", "--election-timeout=600ms", "--snapshot-log-bytes=500000"]
            self.nodes[address] = spawn(command, self.directory / f"{name}.log")
        wait_until("all nodes are ready", lambda: all(map(self.is_ready, self.addresses)))
        self.up_since.update(dict.fromkeys(addresses, time.monotonic()))

    def kill_and_restart(self, turn: int) -> None:
        """Kills the leader in even turns, and a follower in odd ones."""
        wait_until("a node leads", self.find_leader)
        followers = [it for it in self.addresses if it != self.leader]
        victim = random.choice(followers) if turn % 2 else self.leader
        others = [it for it in self.addresses if it != victim]
        # A kill alone rarely hits a call. While the others are paused, the victim sends them commands that they will
        # commit after its death. While the victim is paused, it receives commands that it will never read.
        paused: list[list[str]] = [others, [], others, [victim], []]
        for address in paused[turn % len(paused)]:
            self.nodes[address].send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        del self.up_since[victim]
        self.nodes[victim].kill()
        assert self.nodes[victim].wait() == -signal.SIGKILL, f"{victim} has exited by itself"
        for address in others:
            self.nodes[address].send_signal(signal.SIGCONT)
        wait_until("a survivor leads", self.find_leader)
        self.start(victim)

    def find_leader(self) -> str:
        leaders = (it for it in self.up_since if json.loads(self.get(it, "status")[1])["role"] == "leader")
        self.leader = next(leaders, "")
        return self.leader

    def is_ready(self, address: str) -> bool:
        return self.get(address, "readyz")[0] == 200

    def connect(self, address: str) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(address, context=self.tls, timeout=WAIT_SECONDS_MAX)

    def get(self, address: str, path: str) -> tuple[int, bytes]:
        connection = self.connect(address)
        connection.request("GET", f"/{path}", headers={"Authorization": f"Bearer {self.token}"})
        reply = connection.getresponse()
        return reply.status, reply.read()

    def call(self, method: str, args: object, connection: http.client.HTTPSConnection | None = None) -> Any:
        """Sends one request, without a key."""
        connection = connection or self.connect(self.addresses[0])
        headers = {"Authorization": f"Bearer {self.token}", "Connect-Timeout-Ms": "60000"}
        connection.request("POST", f"/{method}", json.dumps(args), headers)
        reply = connection.getresponse()
        body = reply.read()
        if reply.status != 200:
            raise http.client.HTTPException(body.decode())
        return json.loads(body)
