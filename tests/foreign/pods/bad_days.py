"""Failures and mistakes that a cluster must survive, or from which the page must lead out."""

import json
import shutil
import subprocess
import threading
import time

from .control_plane import NAMESPACE, PATIENCE_SECONDS, run, succeeds, wait_for
from .pod import Pod
from .reader import Operator

WATCH_SECONDS = 8
"""How long a pod is watched that must not stop, or must not be scheduled."""

_one_drain = threading.Lock()
"""The clusters share the machines."""


def lose(operator: Operator, pods: list[Pod], volumes_of: list[Pod]) -> None:
    """Kills pods at once, and empties volumes. Kubernetes then replaces the pods."""
    with operator.machines.lock:
        for pod in pods:
            operator.machines.pods.pop(pod.name).remove()
        for pod in pods:
            operator.api.call("DELETE", f"{NAMESPACE}/pods/{pod.name}", {"gracePeriodSeconds": 0})
        for pod in volumes_of:
            shutil.rmtree(pod.volumes["data"])


def lose_all_pods_and_a_volume(operator: Operator) -> None:
    """Node 1 loses its data: it has bootstrapped the cluster, and must not do so again."""
    old = operator.pods(3)
    lose(operator, old, volumes_of=old[:1])
    wait_for("new pods", lambda: all((new := operator.machines.pods.get(it.name)) and new.is_ready for it in old))
    operator.report("all pods and one volume lost")


def lose_the_quorum(operator: Operator) -> None:
    first, survivor, last = operator.pods(3)
    # A write is acknowledged by two nodes, and a recovery keeps only what has reached the survivor.
    wait_for("all nodes to have all writes", lambda: lags(operator) == [0, 0, 0])
    lose(operator, [first, last], volumes_of=[first, last])
    wait_for("the survivor to be without a leader", lambda: not survivor.is_ready)
    operator.follow("Recover from a lost quorum")


def lags(operator: Operator) -> list[int | None]:
    """How many entries each node has yet to apply. `None` for one that has not answered."""
    return [json.loads(line).get("lag") for line in run(*operator.client("status", "--json")).splitlines()]


def lose_a_machine(operator: Operator) -> None:
    with operator.writing():
        operator.pods(3)[2].lose_machine()
        operator.follow("Replace a dead machine")
        wait_for("a new pod", lambda: succeeds(*operator.client("status", "--strict")))


def roll_out_with_a_pod_down(operator: Operator, change: str, correction: str | None = None) -> None:
    """Kubernetes begins a rollout with the last pod, and overlooks that the first one is down."""
    name = operator.program
    first, _, last = operator.pods(3)
    with operator.writing():
        first.lose_machine()
        operator.shell(change)
        wait_for("the last pod to wait", lambda: "waits until the others are a quorum" in last.log.read_text())
        drain = drain_command(operator, operator.pods(3)[1]) + ["--dry-run=server", "--timeout=8s"]
        refused = subprocess.run(drain, check=False, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        assert refused.returncode != 0 and "disruption budget" in refused.stderr, refused.stderr
        time.sleep(WATCH_SECONDS)
        assert last.process.poll() is None, "a pod has stopped while another was down"

        replace_first = f"kubectl delete pod {name}-0 --force"
        operator.shell(replace_first)
        if correction:
            wait_for("the first pod to fail", lambda: has_failed(operator, f"{name}-0", instead_of=first))
            time.sleep(WATCH_SECONDS)
            assert last.process.poll() is None, "a wrong setting has reached a second pod"
            operator.shell(f"{correction}\nkubectl delete pod {name}-0")
        operator.shell(f"kubectl rollout status statefulset/{name}")
    operator.report(f"with a pod down, {change}")


def has_failed(operator: Operator, name: str, instead_of: Pod) -> bool:
    pod = operator.machines.pods.get(name)
    return pod is not None and pod is not instead_of and pod.process.poll() == 2


def drain_command(operator: Operator, pod: Pod) -> list[str]:
    """Drains the machine of a pod, but leaves the pods of the other cluster there."""
    own_pods = f"--pod-selector=app.kubernetes.io/instance={operator.program}"
    return ["kubectl", "drain", pod.spec["nodeName"], "--delete-emptydir-data", own_pods]


def drain(operator: Operator) -> None:
    """The evicted pod waits for its machine, and does not join another pod."""
    pod = operator.pods(3)[0]
    machine = pod.spec["nodeName"]
    with _one_drain, operator.writing():
        run(*drain_command(operator, pod))
        time.sleep(WATCH_SECONDS)
        assert "nodeName" not in operator.api.items("pods")[pod.name]["spec"], "two pods share a machine"
        run("kubectl", "uncordon", machine)
        wait_for("the pod to return", lambda: (new := operator.machines.pods.get(pod.name)) and new.is_ready)
    assert len({it.spec["nodeName"] for it in operator.pods(3)}) == 3, "two pods share a machine"
    operator.report("a drain")


def scale_by_mistake(operator: Operator) -> None:
    pods, name = operator.machines.pods, f"{operator.program}-3"
    run("kubectl", "scale", "statefulset", operator.program, "--replicas=4")
    wait_for("an extra pod", lambda: name in pods)
    extra = pods[name]
    assert extra.process.wait(PATIENCE_SECONDS) == 2 and "no entry for this host" in extra.log.read_text()
    run("kubectl", "scale", "statefulset", operator.program, "--replicas=3")
    wait_for("the extra pod to go", lambda: name not in pods)
