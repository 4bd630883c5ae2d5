"""Callers that keep a cluster busy, and then compare their replies with its state."""

import itertools
import math
import os
import random
import subprocess
import threading
import time
from abc import ABC, abstractmethod
from collections import Counter

from processes import NETWORK_ERRORS, WAIT_SECONDS_MAX, Cluster, spawn

# Between two calls of a thread. It is below the pause before a kill, so that each thread has a call in flight then.
IDLE_SECONDS_MAX = 0.2


class Caller(ABC):
    """One kind of client, with a thread for each of its targets."""

    def __init__(self, name: str, cluster: Cluster, targets: list[str]) -> None:
        self.name, self.cluster = name, cluster
        self.stopping = threading.Event()
        self.progress = [threading.Event() for _ in targets]
        self.finished: list[int] = []
        self.threads = [threading.Thread(target=self.run, args=it, daemon=True) for it in enumerate(targets)]
        for thread in self.threads:
            thread.start()

    def run(self, index: int, target: str) -> None:
        self.make_calls(index, target)
        if self.stopping.is_set():
            self.finished.append(index)

    def has_progressed(self) -> bool:
        return all(event.is_set() or not thread.is_alive() for event, thread in zip(self.progress, self.threads))

    def join(self) -> int:
        """Returns the number of threads that have failed or are stuck."""
        for thread in self.threads:
            thread.join(WAIT_SECONDS_MAX)
        return len(self.threads) - len(self.finished)

    @abstractmethod
    def make_calls(self, index: int, target: str) -> None:
        """Calls until `stopping` is set, and sets `progress` after each reply."""

    @abstractmethod
    def results(self) -> tuple[dict[str, int], dict[str, int]]:
        """Figures to print, and violations, which must be zero."""


class Program(Caller):
    """Processes that read a key from a line, make one call, and print a line."""

    def __init__(self, name: str, cluster: Cluster, command: str, proxy: str = "") -> None:
        self.command = [*command.split(), name]
        self.replies: dict[str, list[str]] = {}
        nodes = cluster.addresses
        super().__init__(name, cluster, [proxy or ",".join(nodes[first:] + nodes[:first]) for first in range(3)])

    def line(self, key: str) -> str:
        return key

    def make_calls(self, index: int, target: str) -> None:
        env = dict(os.environ, NODES=target, TOKEN=self.cluster.token)
        env.update(NODE_EXTRA_CA_CERTS="ca.pem", SSL_CERT_FILE="ca.pem")
        log = self.cluster.directory / f"{self.name}.log"
        process = spawn(self.command, log, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert process.stdin and process.stdout
        for number in itertools.count():
            key = f"{self.name}/{index}/{number}"
            self.replies[key] = []
            print(self.line(key), file=process.stdin, flush=True)
            self.replies[key] = process.stdout.readline().split()
            self.progress[index].set()
            if not self.replies[key] or self.stopping.wait(random.uniform(0, IDLE_SECONDS_MAX)):
                return


class WithKeys(Program):
    """A program of the page. Its processes share a counter, so their replies are the numbers from 1, each once."""

    def results(self) -> tuple[dict[str, int], dict[str, int]]:
        keys, counter = len(self.replies), self.cluster.call("counter.value", {"name": self.name}) or 0
        replies = list(self.replies.values())
        values = {int(word) for reply in replies for word in reply if word.isdigit()}
        return {"keys": keys, "counter": counter, "replays": sum("true" in it for it in replies)}, {
            "difference": counter - keys,
            "unknown": replies.count([]),
            "wrong replies": len(values ^ set(range(1, keys + 1))),
        }


class WithGeneratedKeys(WithKeys):
    def line(self, key: str) -> str:
        return ""


class JobAdder(Program):
    """The generated Python client, with its own keys. All such callers share the numbers of one queue."""

    def numbers(self) -> list[int]:
        return [int(reply[-1]) for reply in self.replies.values() if reply]

    def results(self) -> tuple[dict[str, int], dict[str, int]]:
        replies = list(self.replies.values())
        figures = {"jobs": len(replies), "replays": sum("true" in reply for reply in replies)}
        return figures, {"unknown, or a gap in the events": replies.count([])}


class StoreWriter(Program):
    """Each call writes a new key of the store, whose version then says how often the call has run."""

    def results(self) -> tuple[dict[str, int], dict[str, int]]:
        versions: Counter[str] = Counter()
        args = {"prefix": f"{self.name}/"}
        while entries := self.cluster.call("range", args)["entries"]:
            versions.update({it["key"]: it["version"] for it in entries})
            args["after"] = entries[-1]["key"]
        outcomes = Counter((" ".join(reply), key in versions) for key, reply in self.replies.items())
        unknown = outcomes["unknown", True] + outcomes["unknown", False]
        return {"calls": len(self.replies), "written": len(versions), "unknown": unknown}, {
            "ran twice": sum(it > 1 for it in versions.values()),
            "denied own write": outcomes["denied", True],
            "lost": outcomes["written", False],
            "never succeeded": int(not outcomes["written", True]),
        }


class WithoutKeys(Caller):
    """Sends each command once, to a fixed node or proxy. After a failure, a thread continues on a new counter."""

    def __init__(self, name: str, cluster: Cluster, targets: list[str], idle_seconds_max: float) -> None:
        self.idle_seconds_max = idle_seconds_max
        self.acknowledged: Counter[str] = Counter()
        self.refused: set[str] = set()
        self.unknown: set[str] = set()
        self.unknown_at_live_follower: set[str] = set()
        super().__init__(name, cluster, targets)

    def make_calls(self, index: int, target: str) -> None:
        for number in itertools.count():
            name = f"{self.name}/{index}/{number}"
            connection, connected = self.cluster.connect(target), time.monotonic()
            is_node, was_leader = target in self.cluster.addresses, False
            try:
                is_up = not is_node or self.cluster.up_since.get(target, math.inf) < connected
                while is_up and not self.stopping.wait(random.uniform(0, self.idle_seconds_max)):
                    was_leader = target == self.cluster.leader
                    self.cluster.call("counter.add", {"name": name, "by": 1}, connection)
                    self.acknowledged[name] += 1
                    self.progress[index].set()
            except NETWORK_ERRORS as error:
                (self.refused if '"executed":"no"' in str(error) else self.unknown).add(name)
                if name in self.unknown and not was_leader and self.cluster.up_since.get(target, math.inf) < connected:
                    print(f"{name}: {error}")
                    self.unknown_at_live_follower.add(name)
            if self.stopping.wait(IDLE_SECONDS_MAX):
                return

    def results(self) -> tuple[dict[str, int], dict[str, int]]:
        surplus = {
            name: (self.cluster.call("counter.value", {"name": name}) or 0) - self.acknowledged[name]
            for name in {*self.acknowledged, *self.refused, *self.unknown}
        }
        acknowledged = self.acknowledged.total()
        return {"acknowledged": acknowledged, "refused": len(self.refused), "unknown": len(self.unknown)}, {
            "unknown at a live follower": len(self.unknown_at_live_follower),
            "ran too often": sum(count > (name in self.unknown) for name, count in surplus.items()),
            "lost": sum(count < 0 for count in surplus.values()),
        }
