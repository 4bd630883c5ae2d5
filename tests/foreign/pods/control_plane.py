"""The API server, controllers and scheduler of Kubernetes, on etcd, with three machines that exist only as objects."""

import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from network import GATEWAY

Object = dict[str, Any]

PATIENCE_SECONDS = 300
POLL_SECONDS = 0.5
SERVER = f"https://{GATEWAY}:6443"
NAMESPACE = "namespaces/default"
CONTROLLERS = (
    "statefulset,job,deployment,replicaset,disruption,garbagecollector,serviceaccount,persistentvolume-binder,"
    "pvc-protection"
)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(POLL_SECONDS)


def succeeds(*words: str) -> bool:
    return subprocess.run(words, check=False, capture_output=True, timeout=PATIENCE_SECONDS).returncode == 0


def run(*words: str | Path) -> str:
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True, timeout=PATIENCE_SECONDS).stdout


class ControlPlane:
    """Starts the processes, which end with the script, and directs `kubectl` to them."""

    def __init__(self, work: Path) -> None:
        self._work, self._token = work, secrets.token_hex()
        config, authority = work / "kubeconfig", work / "api/apiserver.crt"
        os.environ["KUBECONFIG"] = str(config)
        self._start_server()
        wait_for("the certificate of the API server", authority.exists)
        run("kubectl", "config", "set-cluster", "test", f"--server={SERVER}", f"--certificate-authority={authority}")
        run("kubectl", "config", "set-credentials", "test", f"--token={self._token}")
        run("kubectl", "config", "set-context", "test", "--cluster=test", "--user=test")
        run("kubectl", "config", "use-context", "test")
        wait_for("the API server", lambda: succeeds("kubectl", "get", "service", "kubernetes"))
        self._tls = ssl.create_default_context(cafile=authority)
        common = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
        self._start(
            "kube-controller-manager", *common, f"--controllers={CONTROLLERS}", "--pvclaimbinder-sync-period=1s"
        )
        self._start("kube-scheduler", *common)
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ["enforce", "warn"]}
        self.call("PATCH", NAMESPACE, {"metadata": {"labels": labels}})
        for name in ["a", "b", "c"]:
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
            status = {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "99"}}
            self.call("POST", "nodes", {"metadata": metadata, "status": status})
        storage_class = {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "directories", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "example.com/directories",
            "allowVolumeExpansion": True,
        }
        (work / "storage.json").write_text(json.dumps(storage_class))
        run("kubectl", "apply", "-f", work / "storage.json")
        wait_for("the controllers", lambda: self.items("serviceaccounts"))

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"{SERVER}/api/v1/{path}", data, headers, method=method)
        with urllib.request.urlopen(request, context=self._tls, timeout=PATIENCE_SECONDS) as reply:
            return dict(json.load(reply))

    def items(self, kind: str) -> dict[str, Object]:
        """The objects of a kind, by their names."""
        return {it["metadata"]["name"]: it for it in self.call("GET", f"{NAMESPACE}/{kind}")["items"]}

    def _start_server(self) -> None:
        work, etcd = self._work, "http://127.0.0.1:2379"
        (work / "tokens.csv").write_text(f"{self._token},test,test,system:masters\n")
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", work / "accounts.key")
        self._start(
            "etcd", f"--data-dir={work}/etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}"
        )
        self._start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--advertise-address={GATEWAY}",
            f"--cert-dir={work}/api",
            f"--token-auth-file={work}/tokens.csv",
            f"--service-account-issuer={SERVER}",
            f"--service-account-key-file={work}/accounts.key",
            f"--service-account-signing-key-file={work}/accounts.key",
            "--service-cluster-ip-range=10.77.0.240/28",
            "--disable-admission-plugins=TaintNodesByCondition",
        )

    def _start(self, *words: str) -> None:
        with (self._work / f"{words[0]}.log").open("w") as log:
            subprocess.Popen(words, stdout=log, stderr=log)
