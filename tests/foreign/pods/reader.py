"""An operator who follows docs/operating/kubernetes.md with one binary, and counts the acknowledged writes."""

import json
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .control_plane import (
    PATIENCE_SECONDS,
    POLL_SECONDS,
    ControlPlane,
    run,
    succeeds,
    wait_for,
)
from .machines import Machines
from .pod import Pod, build_image

PAGE = Path(__file__).resolve().parents[3] / "docs/operating/kubernetes.md"
WRITES_PER_STEP = 5
RETRY_SECONDS = 5
"""How long a write may be retried while the cluster is changed."""
# Bash has its own `jobs`. Only a kubelet could answer `exec`, `logs` and `attach`. Pod security only warns of a faulty
# template.
PRELUDE = """enable -n jobs
kubectl() {
    case $1 in
    exec) sh ../pods/"${2#deployment/}"*.exec "${@:4}" ;;
    logs) cat "../pods/${2#job/}"-*.log ;;
    attach) cat > "../pods/${2#job/}.stdin" ;;
    apply) command kubectl "$@" --validate=strict --warnings-as-errors ;;
    *) command kubectl "$@" ;;
    esac
}
"""


class Operator:
    def __init__(self, work: Path, program: str, api: ControlPlane, machines: Machines) -> None:
        self.program, self.api, self.machines, self.home = program, api, machines, work / program
        self.certs, self.written = self.home / f"{program}-certs", 0
        self.home.mkdir()
        build_image(work, program)
        self.page = PAGE.read_text().replace("traitwire", program)
        sections = self.page.split("\n## ")
        self.scripts = {it.split("\n")[0]: "".join(re.findall(r"(?s)```sh\n(.*?)```", it)) for it in sections}
        self.unfollowed = {section for section, script in self.scripts.items() if script}
        self._began = time.monotonic()

    def shell(self, script: str) -> None:
        with (self.home / "commands.log").open("a") as log:
            command = ["bash", "-euxo", "pipefail", "-c", PRELUDE + script]
            subprocess.run(command, cwd=self.home, check=True, stdout=log, stderr=log, timeout=PATIENCE_SECONDS)

    def follow(self, section: str) -> None:
        self.shell(self.scripts[section])
        self.unfollowed.discard(section)
        self.report(section)

    def report(self, step: str) -> None:
        print(f"{self.program}: {step}: ok after {time.monotonic() - self._began:.0f} s", flush=True)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Writes in another thread meanwhile. A write that fails ends the script."""
        is_done = threading.Event()

        def keep_writing() -> None:
            while not is_done.wait(POLL_SECONDS):
                self.write(RETRY_SECONDS)

        thread = threading.Thread(target=keep_writing)
        thread.start()
        yield
        is_done.set()
        thread.join()

    def follow_while_writing(self, section: str) -> None:
        with self.writing():
            self.follow(section)

    def pods(self, count: int) -> list[Pod]:
        with self.machines.lock:
            return [self.machines.pods[f"{self.program}-{ordinal}"] for ordinal in range(count)]

    def client(self, *words: str, seconds: int = 60) -> list[str]:
        files = [f"--ca={self.certs}/ca.pem", f"--cert={self.certs}/shop.pem", f"--key={self.certs}/shop.key"]
        service = f"--endpoints=https://{self.program}.default.svc:7101"
        return [self.program, *words, *files, service, f"--timeout={seconds}"]

    def write(self, seconds: int = 60) -> None:
        key = f"key-{self.written}"
        add = ["call", "jobs.add", json.dumps({"task": key}), f"--idempotency-key={key}"]
        run(*self.client(*(add if self.program == "jobs" else ["kv", "put", key, "blue", "--json"]), seconds=seconds))
        self.written += 1

    def check(self, nodes: int) -> None:
        """Checks that all nodes are healthy voters, and that the Service returns all writes and accepts more."""

        def is_whole() -> bool:
            members = json.loads(run(*self.client("member", "list", "--json")))["members"]
            return [it["id"] for it in members if it["role"] in ("leader", "voter")] == list(range(1, nodes + 1))

        wait_for("a clean status", lambda: succeeds(*self.client("status", "--strict")))
        wait_for(f"{nodes} voters", is_whole)
        if self.program == "jobs":
            found = int(run(*self.client("call", "jobs.open")))
        else:
            found = run(*self.client("kv", "list")).count("\tblue\n")
        assert found == self.written, f"{self.program} has {found} of {self.written} writes"
        for _ in range(WRITES_PER_STEP):
            self.write()
