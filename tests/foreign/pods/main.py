"""Follows docs/operating/kubernetes.md with the store and with the job queue, side by side: main.py WORK"""

import os
import socket
import ssl
import sys
import threading
import time
import traceback
import urllib.request
from datetime import UTC, datetime
from pathlib import Path

from network import isolate

from . import bad_days, customize, owners
from .control_plane import PATIENCE_SECONDS, ControlPlane, run, wait_for
from .machines import DOMAIN, Machines
from .pod import Pod
from .reader import Operator

INSTALL_COMMANDS_MAX = 4
DATE_ERROR_SECONDS = 2


def follow_page(operator: Operator) -> None:
    for chapter in [install, change, survive, restore, resize, go_back]:
        chapter(operator)
        operator.check(3)
    assert not operator.unfollowed, f"sections were not followed: {operator.unfollowed}"
    validate_options(operator)


def install(operator: Operator) -> None:
    name = operator.program
    assert operator.scripts["Install"].count("\n") <= INSTALL_COMMANDS_MAX
    operator.follow("Install")
    assert len({pod.spec["nodeName"] for pod in operator.pods(3)}) == 3, "pods share a machine"
    operator.follow("Connect")
    operator.check(3)
    budget = ["kubectl", "get", "pdb", name, "-o=jsonpath={.status.disruptionsAllowed}/{.status.expectedPods}"]
    wait_for("a budget of one pod in three", lambda: run(*budget) == "1/3")
    # The shared certificate must count for each node that it names.
    transfer = f"kubectl exec {name}-0 -- {name} member transfer"
    operator.shell(f"for id in 2 3; do until {transfer} $id; do sleep 1; done; done")
    bad_days.lose_all_pods_and_a_volume(operator)


def change(operator: Operator) -> None:
    before = operator.pods(3)
    operator.follow("Renew the certificates")
    wait_for("the new certificate", lambda: all(has_current_certificate(operator, pod) for pod in before))
    operator.follow_while_writing("Enlarge the volumes")
    assert operator.pods(3) == before, "a pod was restarted"
    customize.check(operator)
    operator.follow_while_writing("Tokens and the console")
    check_console(operator)


def survive(operator: Operator) -> None:
    name = operator.program
    upgrade, _wait = operator.scripts["Upgrade"].splitlines()
    bad_days.roll_out_with_a_pod_down(operator, upgrade)
    operator.follow("Upgrade")
    assert all(pod.container["image"].endswith(":2") for pod in operator.pods(3))
    setting = f"kubectl set env statefulset/{name} {name.upper()}_LOG_LEVEL"
    bad_days.roll_out_with_a_pod_down(operator, f"{setting}=loud", correction=f"{setting}-")
    operator.check(3)
    bad_days.drain(operator)
    operator.check(3)
    # The restore must pass over this older backup.
    operator.follow("Back up")
    volume = operator.pods(3)[1].volumes["data"]
    operator.follow_while_writing("Replace a volume")
    operator.check(3)
    assert operator.pods(3)[1].volumes["data"] != volume
    bad_days.lose_a_machine(operator)


def restore(operator: Operator) -> None:
    operator.follow("Back up")
    backed_up = operator.written
    stop = "\n".join(operator.scripts["Restore"].splitlines()[:-1])
    for section in ["Restore", "Restore a copy from elsewhere"]:
        operator.write()
        if section != "Restore":
            operator.shell(stop)
        operator.follow(section)
        operator.follow("Start the restored cluster")
        operator.written = backed_up
        operator.check(3)
    bad_days.lose_the_quorum(operator)


def resize(operator: Operator) -> None:
    bad_days.scale_by_mistake(operator)
    first = operator.pods(3)[0]
    operator.follow_while_writing("Grow")
    assert "names another identity" not in first.log.read_text(), "a certificate for more nodes was refused"
    operator.check(5)
    operator.follow_while_writing("Shrink")


def go_back(operator: Operator) -> None:
    operator.follow("Keep an archive")
    name = operator.program
    in_archiver = f"kubectl exec deployment/{name}-archive -- {name}"
    operator.shell(f"until {in_archiver} log /backups; do sleep 1; done")
    operator.write()
    kept = operator.written
    # The date of a call is the cluster's, and may be a little off.
    time.sleep(DATE_ERROR_SECONDS)
    moment = datetime.now(UTC).isoformat(timespec="milliseconds")
    time.sleep(DATE_ERROR_SECONDS)
    operator.write()
    operator.scripts["Restore a moment"] = operator.scripts["Restore a moment"].replace("09:41:54Z", moment)
    operator.follow("Restore a moment")
    operator.follow("Start the restored cluster")
    operator.written = kept


def check_console(operator: Operator) -> None:
    """A browser, which has no certificate, gets the page and the members with a token."""
    url = f"https://{operator.program}.default.svc:7101"
    context = ssl.create_default_context(cafile=operator.certs / "ca.pem")
    token = (operator.home / "ada.token").read_text().strip()
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
    with urllib.request.urlopen(request, context=context, timeout=PATIENCE_SECONDS) as page:
        assert b"<title>" in page.read()
    login = [f"--ca={operator.certs}/ca.pem", f"--token-file={operator.home}/ada.token", f"--endpoints={url}"]
    assert "leader" in run(operator.program, "member", "list", *login)


def has_current_certificate(operator: Operator, pod: Pod) -> bool:
    certs = operator.certs
    context = ssl.create_default_context(cafile=certs / "ca.pem")
    context.load_cert_chain(certs / "shop.pem", certs / "shop.key")
    plain = socket.create_connection((pod.host.address, 7101), PATIENCE_SECONDS)
    with context.wrap_socket(plain, server_hostname="localhost") as connection:
        return connection.getpeercert(True) == ssl.PEM_cert_to_DER_cert((certs / "node-1-2-3.pem").read_text())


def validate_options(operator: Operator) -> None:
    """The longest name, and names that YAML would take for other types."""
    options = "--image 1 --nodes 9 --memory 1.5Gi --storage 1T --storage-class 7 --backup-schedule @hourly"
    options += " --pull-secret 8 --token-secret 9"
    for more in [f"--name {'a' * 45} --certs {operator.certs}", "--name no", "--name null --restore a.backup"]:
        operator.shell(f"{operator.program} generate kubernetes {options} {more} | kubectl apply --dry-run=server -f -")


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
    operators = [Operator(work, program, api, machines) for program in ["traitwire", "jobs"]]
    threads = [threading.Thread(target=follow_page, args=[operator]) for operator in operators]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    owners.check(work / "images/traitwire", work / "traitwire/cluster.backup")
    print("kubernetes: ok")


main()
