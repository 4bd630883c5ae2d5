"""The patches and further objects of the section "Customize", against the manifests and the running pods."""

import json
import re

from .control_plane import Object, run
from .reader import Operator


def check(operator: Operator) -> None:
    dedicated, openshift, policy, monitor = re.findall(r"(?s)```yaml\n(.*?)```", operator.page)
    (operator.home / "kustomization.yaml").write_text(dedicated + openshift)
    operator.follow("Customize")
    check_patches_reach_all_pods(operator)

    spec = read(operator, "policy.yaml", policy)["spec"]
    operator.shell("kubectl apply --dry-run=server -f policy.yaml")
    check_selects_nodes(operator, spec["podSelector"], [port for rule in spec["ingress"] for port in rule["ports"]])
    spec = read(operator, "monitor.yaml", monitor)["spec"]
    check_selects_nodes(operator, spec["selector"], spec["podMetricsEndpoints"])


def check_patches_reach_all_pods(operator: Operator) -> None:
    name = operator.program
    for options in ["", "--restore newest", "--recover 1", "--archive 7d"]:
        # An option may be saved in the settings.
        operator.shell(f"cp {name}.json copy.json")
        operator.shell(f"{name} generate kubernetes --settings copy.json {options} > manifests.yaml")
        patched = run("kubectl", "kustomize", operator.home)
        assert "runAsNonRoot: true" in patched and "10001" not in patched, patched
        assert "pool: storage" in patched, patched


def read(operator: Operator, file: str, text: str) -> Object:
    """Writes an object to a file, and lets `kubectl` parse it without the API server, which may not know its kind."""
    path = operator.home / file
    path.write_text(text)
    return dict(json.loads(run("kubectl", "label", "--local", "--output=json", "-f", path, "checked=true")))


def check_selects_nodes(operator: Operator, selector: Object, ports: list[Object]) -> None:
    labels = ",".join(f"{name}={value}" for name, value in selector["matchLabels"].items())
    selected = run("kubectl", "get", "pods", "--output=name", f"--selector={labels}").split()
    nodes = operator.pods(3)
    assert selected == [f"pod/{pod.name}" for pod in nodes], selected
    assert {port["port"] for port in ports} <= {port["name"] for port in nodes[0].container["ports"]}, ports
