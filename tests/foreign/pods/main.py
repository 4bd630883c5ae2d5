"""Follows docs/operating/kubernetes.md with the store and with the job queue, side by side: main.py WORK"""

import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
import traceback
from pathlib import Path

from network import isolate

from . import owners
from .control_plane import (
    NAMESPACE,
    PATIENCE_SECONDS,
    POLL_SECONDS,
    ControlPlane,
    run,
    succeeds,
    wait_for,
)
from .machines import DOMAIN, Machines
from .pod import Pod, build_image

PAGE = Path(__file__).resolve().parents[3] / "docs/operating/kubernetes.md"
INSTALL_COMMANDS_MAX = 4
WRITES_PER_STEP = 5
# Bash has its own `jobs`. Only a kubelet could answer `exec`. Pod security only warns of a faulty template.
PRELUDE = """enable -n jobs
kubectl() {
    case $1 in
    exec) sh "../pods/$2.exec" "${@:4}" ;;
    apply) command kubectl "$@" --validate=strict --warnings-as-errors ;;
    *) command kubectl "$@" ;;
    esac
}
"""


class Operator:
    """Reads the page for one binary, and counts the acknowledged writes."""

    def __init__(self, work: Path, program: str, api: ControlPlane, machines: Machines) -> None:
        self.program, self.api, self.machines, self.home = program, api, machines, work / program
        self.certs, self.written = self.home / f"{program}-certs", 0
        self.home.mkdir()
        build_image(work, program)
        sections = PAGE.read_text().replace("traitwire", program).split("\n## ")
        self.scripts = {it.split("\n")[0]: "".join(re.findall(r"(?s)```sh\n(.*?)```", it)) for it in sections}

    def follow_page(self) -> None:
        assert self.scripts["Install"].count("\n") <= INSTALL_COMMANDS_MAX
        self.follow("Install")
        assert len({pod.spec["nodeName"] for pod in self.pods(3)}) == 3, "pods share a machine"
        self.follow("Connect")
        self.check(3)
        self.check_budget()
        # The shared certificate must count for each node that it names.
        transfer = f"kubectl exec {self.program}-0 -- {self.program} member transfer"
        self.shell(f"for id in 2 3; do until {transfer} $id; do sleep 1; done; done")
        self.lose_pods_and_a_volume()
        self.check(3)
        self.follow("Renew the certificates")
        wait_for("the new certificate", lambda: all(map(self.has_current_certificate, self.pods(3))))
        self.follow_while_writing("Upgrade")
        assert all(pod.container["image"].endswith(":2") for pod in self.pods(3))
        # The restore must pass over this older backup.
        self.shell(self.scripts["Back up"])
        volume = self.pods(3)[1].volumes["data"]
        self.follow_while_writing("Replace a volume")
        self.check(3)
        assert self.pods(3)[1].volumes["data"] != volume
        self.follow("Back up")
        self.write()
        self.follow("Restore")
        self.written -= 1
        self.check(3)
        self.scale_by_mistake()
        first = self.pods(3)[0]
        self.follow_while_writing("Grow")
        assert "the old one stays in use" not in first.log.read_text(), "a certificate for more nodes was refused"
        self.check(5)
        assert not any(self.scripts.values()), f"sections were not followed: {self.scripts}"
        self.validate_options()

    def shell(self, script: str) -> None:
        with (self.home / "commands.log").open("a") as log:
            command = ["bash", "-euxo", "pipefail", "-c", PRELUDE + script]
            subprocess.run(command, cwd=self.home, check=True, stdout=log, stderr=log, timeout=PATIENCE_SECONDS)

    def follow(self, section: str) -> None:
        self.shell(self.scripts.pop(section))
        print(f"{self.program}: {section}: ok", flush=True)

    def follow_while_writing(self, section: str) -> None:
        thread = threading.Thread(target=self.follow, args=[section])
        thread.start()
        while thread.is_alive():
            self.write()
            time.sleep(POLL_SECONDS)

    def pods(self, count: int) -> list[Pod]:
        with self.machines.lock:
            return [self.machines.pods[f"{self.program}-{ordinal}"] for ordinal in range(count)]

    def client(self, *words: str) -> list[str]:
        files = [f"--ca={self.certs}/ca.pem", f"--cert={self.certs}/shop.pem", f"--key={self.certs}/shop.key"]
        return [self.program, *words, *files, f"--endpoints=https://{self.program}.default.svc:7101", "--timeout=60"]

    def write(self) -> None:
        key = f"key-{self.written}"
        add = ["call", "jobs.add", json.dumps({"task": key}), f"--idempotency-key={key}"]
        run(*self.client(*(add if self.program == "jobs" else ["kv", "put", key, "blue", "--json"])))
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

    def check_budget(self) -> None:
        get = ["kubectl", "get", "pdb", self.program, "-o=jsonpath={.status.disruptionsAllowed}/{.status.expectedPods}"]
        wait_for("a budget of one pod in three", lambda: run(*get) == "1/3")

    def lose_pods_and_a_volume(self) -> None:
        """Node 1 loses its data: it has bootstrapped the cluster, and must not do so again."""
        old = self.pods(3)
        with self.machines.lock:
            for pod in old:
                self.machines.pods.pop(pod.name).remove()
            for pod in old:
                self.api.call("DELETE", f"{NAMESPACE}/pods/{pod.name}", {"gracePeriodSeconds": 0})
            shutil.rmtree(old[0].volumes["data"])
        wait_for("new pods", lambda: all((new := self.machines.pods.get(it.name)) and new.is_ready for it in old))
        print(f"{self.program}: all pods and one volume lost: ok", flush=True)

    def has_current_certificate(self, pod: Pod) -> bool:
        context = ssl.create_default_context(cafile=self.certs / "ca.pem")
        context.load_cert_chain(self.certs / "shop.pem", self.certs / "shop.key")
        plain = socket.create_connection((pod.host.address, 7101), PATIENCE_SECONDS)
        with context.wrap_socket(plain, server_hostname="localhost") as connection:
            return connection.getpeercert(True) == ssl.PEM_cert_to_DER_cert((self.certs / "node-1-2-3.pem").read_text())

    def scale_by_mistake(self) -> None:
        name = f"{self.program}-3"
        run("kubectl", "scale", "statefulset", self.program, "--replicas=4")
        wait_for("an extra pod", lambda: name in self.machines.pods)
        extra = self.machines.pods[name]
        assert extra.process.wait(PATIENCE_SECONDS) == 2 and "no entry for this host" in extra.log.read_text()
        run("kubectl", "scale", "statefulset", self.program, "--replicas=3")
        wait_for("the extra pod to go", lambda: name not in self.machines.pods)

    def validate_options(self) -> None:
        """The longest name, and names that YAML would take for other types."""
        options = "--image 1 --nodes 9 --memory 1.5Gi --storage 1T --storage-class 7 --backup-schedule @hourly"
        for more in [f"--name {'a' * 45} --certs {self.certs}", "--name no", "--name null --restore a.backup"]:
            self.shell(f"{self.program} generate kubernetes {options} {more} | kubectl apply --dry-run=server -f -")


def main() -> None:
    isolate(search=[DOMAIN, "svc.cluster.local", "cluster.local"], options="ndots:5")
    work = Path(sys.argv[1])

    def fail(failure: threading.ExceptHookArgs) -> None:
        traceback.print_exception(failure.exc_value)
        print(f"the logs are in {work}", file=sys.stderr, flush=True)
        os._exit(1)

    threading.excepthook = fail
    os.umask(0o022)
    api = ControlPlane(work)
    machines = Machines(work, api)
    threads = [threading.Thread(target=Operator(work, it, api, machines).follow_page) for it in ["traitwire", "jobs"]]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    owners.check(work / "images/traitwire", work / "traitwire/cluster.backup")
    print("kubernetes: ok")


main()
