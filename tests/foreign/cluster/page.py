"""The files and commands of docs/other-languages.md. Only their addresses are changed."""

import re
import shutil
import subprocess
from pathlib import Path

from processes import WAIT_SECONDS_MAX, Cluster, free_address, spawn, wait_until

PAGE = Path(__file__).resolve().parents[3] / "docs/other-languages.md"
PROXIES = {
    "nginx": ("counter.conf", "nginx -e stderr -p . -c nginx.conf"),
    "haproxy": ("haproxy.cfg", "haproxy -db -n 500 -f haproxy.cfg"),
}
# One process, which writes only to its own directory.
NGINX_MAIN = """
daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
    access_log off; client_body_temp_path temp; proxy_temp_path temp;
    fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    include counter.conf;
}
"""


def blocks(cluster: Cluster) -> list[tuple[str, str]]:
    """The language and the text of each code block."""
    addresses = cluster.addresses * 3
    text = re.sub(r"10\.0\.0\.([123]):7101", lambda it: addresses[int(it[1]) - 1], PAGE.read_text())
    return re.findall(r"^```(\w+)\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def write_files(cluster: Cluster) -> None:
    """A block that is not `sh` is a file, whose first line is a comment with its name."""
    shutil.copytree(PAGE.parents[1] / "examples/callers", cluster.directory, dirs_exist_ok=True)
    for language, text in blocks(cluster):
        if language != "sh":
            (cluster.directory / text.split()[1]).write_text(text)


def run_commands(cluster: Cluster) -> list[str]:
    """Builds the programs and runs each once. Returns the replies that they print, and the commands that fail."""
    script = "".join(text for language, text in blocks(cluster) if language == "sh")
    command = ["bash", "-c", f"trap 'echo failed: $BASH_COMMAND' ERR\n{script}:"]
    output = subprocess.check_output(command, cwd=cluster.directory, text=True, timeout=4 * WAIT_SECONDS_MAX)
    return [line.strip() for line in output.splitlines() if re.match(r"\d|failed: |.*error", line)]


def start_proxy(name: str, cluster: Cluster) -> str:
    file, command = PROXIES[name]
    address, path = free_address(), cluster.directory / file
    path.write_text(path.read_text().replace("10.0.0.9:443", address))
    (cluster.directory / "nginx.conf").write_text(NGINX_MAIN)
    spawn(command.split(), cluster.directory / f"{name}.log")
    wait_until(f"{name} forwards calls", lambda: cluster.is_ready(address))
    return address
