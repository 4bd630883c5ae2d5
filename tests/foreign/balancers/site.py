"""Three secured nodes, load balancers and tunnels in front of them, and two hosts for clients."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from network import GATEWAY, Host

NODES = {1: "10.77.0.11", 2: "10.77.0.12", 3: "10.77.0.13"}
BALANCERS = {"haproxy-tcp": 8001, "haproxy-http": 8002, "nginx-without-websockets": 8003}
TUNNEL_PORTS = 8100
WAIT_SECONDS_MAX = 90
NOBODY = "02:ff:ff:ff:ff:ff"


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, f"waited {WAIT_SECONDS_MAX} s until {what}"
        time.sleep(0.1)


def haproxy_config() -> str:
    """Like a Kubernetes Service, it tries no second node, and notices a dead one only after some seconds."""
    servers = "".join(f"  server node{node} {address}:7101 check inter 1s\n" for node, address in NODES.items())
    text = (
        "global\n  maxconn 400\ndefaults\n  retries 0\n  timeout connect 2s\n  timeout client 1m\n  timeout server 1m\n"
    )
    text += f"listen tcp\n  bind :{BALANCERS['haproxy-tcp']}\n  balance random(1)\n{servers}"
    text += f"listen http\n  mode http\n  bind :{BALANCERS['haproxy-http']} ssl crt proxy.pem\n"
    text += f"  balance roundrobin\n  default-server ssl ca-file ca.pem\n{servers}"
    for node, address in NODES.items():
        text += f"listen tunnel{node}\n  bind :{TUNNEL_PORTS + node}\n  server node {address}:7101\n"
    return text


def nginx_config() -> str:
    servers = "".join(f"server {address}:7101;" for address in NODES.values())
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    return f"""daemon off; master_process off; user root; pid nginx.pid; events {{}}
        http {{
            access_log off; {paths}
            upstream nodes {{ {servers} }}
            server {{
                listen {BALANCERS["nginx-without-websockets"]} ssl;
                ssl_certificate proxy.pem;
                ssl_certificate_key proxy.pem;
                location / {{ proxy_pass https://nodes; proxy_http_version 1.1; proxy_set_header Host $http_host; }}
            }}
        }}"""


def spawn(command: list[str], log: str) -> "subprocess.Popen[bytes]":
    with open(log, "a") as file:
        return subprocess.Popen(command, stdout=file, stderr=file)


class Site:
    """Keeps its files in the working directory. `inside` reaches the nodes, and `outside` only the gateway."""

    def __init__(self) -> None:
        self.inside, self.outside = Host("inside", "10.77.0.21"), Host("outside", "10.77.0.22")
        self.hosts = {node: Host(f"node-{node}", address) for node, address in NODES.items()}
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        for address in NODES.values():
            self.outside.run("ip", "neighbour", "add", address, "lladdr", NOBODY, "dev", "eth0")
        self.run(self.inside, None, "cert", "ca", "--dir=.")
        for node, address in {**NODES, 9: "proxy"}.items():
            self.run(self.inside, None, "cert", "node", str(node), "--dir=.", f"--host={address},{GATEWAY}")
        Path("proxy.pem").write_text(Path("node-9.pem").read_text() + Path("node-9.key").read_text())
        Path("admin.token").touch(0o600)
        Path("admin.token").write_text(self.run(self.inside, None, "token", "add", "admin", "--admin"))
        self.start(*NODES)
        Path("haproxy.cfg").write_text(haproxy_config())
        Path("nginx.conf").write_text(nginx_config())
        spawn(["haproxy", "-f", "haproxy.cfg"], "haproxy.log")
        spawn(["nginx", "-p", os.getcwd(), "-c", "nginx.conf", "-e", "stderr"], "nginx.log")
        wait_until(
            "the balancers answer", lambda: all(self.is_ready(f"https://{GATEWAY}:{it}") for it in BALANCERS.values())
        )

    def url(self, node: int) -> str:
        return f"https://{NODES[node]}:7101"

    def tunnel_to(self, node: int) -> str:
        return f"https://{GATEWAY}:{TUNNEL_PORTS + node}"

    def command(self, host: Host, url: str | None, *words: str) -> list[str]:
        variables = [f"TRAITWIRE_ENDPOINTS={url}", "TRAITWIRE_CA=ca.pem", "TRAITWIRE_TOKEN_FILE=admin.token"]
        return host.command("env", "-C", os.getcwd(), *(variables if url else []), "traitwire", *words)

    def run(self, host: Host, url: str | None, *words: str) -> str:
        command = self.command(host, url, *words)
        done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)
        assert done.returncode == 0, f"`{' '.join(words)}` at {url} from {host.name}: {done.stderr}"
        return done.stdout

    def is_ready(self, url: str) -> bool:
        return (
            subprocess.call(
                ["curl", "-sfm5", "--noproxy", "*", "--cacert", "ca.pem", "-o", os.devnull, f"{url}/readyz"]
            )
            == 0
        )

    def start(self, *nodes: int) -> None:
        peers = ",".join(f"{node}={self.url(node)}" for node in NODES)
        for node in nodes:
            words = ["serve", f"--listen={NODES[node]}:7101", f"--data=node-{node}", f"--peers={peers}", "--ca=ca.pem"]
            words += [f"--cert=node-{node}.pem", f"--key=node-{node}.key", "--tokens=tokens.json"]
            words += ["--election-timeout=600ms"]
            self.nodes[node] = spawn(self.command(self.hosts[node], None, *words), f"node-{node}.log")
        wait_until("all nodes are ready", lambda: all(self.is_ready(self.url(node)) for node in NODES))

    def leader(self) -> int:
        return int(json.loads(self.run(self.inside, self.url(1), "member", "list", "--json"))["leader"])

    def kill_leader(self) -> int:
        leader = self.leader()
        self.nodes[leader].kill()
        self.nodes[leader].wait()
        return leader
