"""The files and commands of the pages on callers and proxies. Only their addresses are changed."""

import re
import shutil
import subprocess
from pathlib import Path

from processes import WAIT_SECONDS_MAX, Cluster, free_address, spawn, wait_until

ROOT = Path(__file__).resolve().parents[3]
CLUSTER_PAGES = [ROOT / "docs/other-languages.md", ROOT / "docs/operating/balancers.md"]
TYPESCRIPT_PAGE = ROOT / "docs/typescript.md"
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```", re.MULTILINE | re.DOTALL)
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
    text = "".join(page.read_text() for page in CLUSTER_PAGES)
    text = re.sub(r"10\.0\.0\.([123]):7101", lambda found: addresses[int(found[1]) - 1], text)
    return BLOCK.findall(text)


def write_files(cluster: Cluster) -> None:
    """A block that is neither `sh` nor `text` is a file, whose first line is a comment with its name."""
    shutil.copytree(ROOT / "examples/callers", cluster.directory, dirs_exist_ok=True)
    for language, text in blocks(cluster):
        if language not in ("sh", "text"):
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


def run_typescript_worker(directory: Path) -> str:
    """Follows the start of the TypeScript page against one node of the job queue. Returns what the worker prints."""
    directory.mkdir()
    address = free_address()
    spawn(["jobs", "serve", f"--listen={address}", "--data=data"], directory / "node.log")
    is_ready = ["curl", "--fail", "--silent", f"http://{address}/readyz"]
    wait_until("the node is ready", lambda: subprocess.run(is_ready, capture_output=True, check=False).returncode == 0)

    page_blocks = BLOCK.findall(re.sub(r"127\.0\.0\.1:710\d", address, TYPESCRIPT_PAGE.read_text()))
    worker = next(text for language, text in page_blocks if language == "ts")
    (directory / "worker.mts").write_text(worker)
    script = "".join(text for language, text in page_blocks if language == "sh")
    return subprocess.check_output(["bash", "-ec", script], cwd=directory, text=True, timeout=4 * WAIT_SECONDS_MAX)
