"""The namespaces of the script itself, and those of the hosts that it creates."""

import itertools
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence

GATEWAY = "10.77.0.1"
"""The address of the script itself and of its name server. Hosts take other addresses of 10.77.0.0/24."""

BRIDGE = "bridge0"
ISOLATED = "TEST_NETWORK_ISOLATED"
COMMAND_SECONDS_MAX = 30

_links = itertools.count()


def isolate(search: Sequence[str] = (), options: str = "") -> None:
    """Restarts the script in network, mount and process namespaces of its own, and sets up the bridge there.

    `search` and `options` are those of resolv.conf, for the script and all hosts.
    """
    if os.environ.pop(ISOLATED, None) is None or os.getpid() != 1:
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        unshare = ["unshare", *user, "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        os.execvpe("unshare", [*unshare, sys.executable, *sys.orig_argv[1:]], {**os.environ, ISOLATED: "1"})
    _run("ip", "link", "set", "dev", "lo", "up")
    # Without a hardware address of its own, a bridge changes it as hosts come and go.
    _run("ip", "link", "add", "name", BRIDGE, "address", _hardware_address(GATEWAY), "type", "bridge")
    _run("ip", "address", "add", f"{GATEWAY}/24", "dev", BRIDGE)
    _run("ip", "link", "set", "dev", BRIDGE, "up")
    _cover("/etc/resolv.conf", f"nameserver {GATEWAY}\nsearch {' '.join(search) or '.'}\noptions {options}\n")
    _cover("/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")


class Host:
    """A machine or pod: it has a host name, an address on the bridge, and mounts of its own."""

    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        self._link = f"host{next(_links)}"
        # This process keeps the namespaces alive. Its first line says that they exist.
        keeper = ["unshare", "--net", "--mount", "--uts", "sh", "-c", "echo && exec sleep infinity"]
        self._keeper = subprocess.Popen(keeper, stdout=subprocess.PIPE)
        assert self._keeper.stdout and self._keeper.stdout.readline(), f"cannot create the namespaces of {name}"
        peer = ["name", "eth0", "address", _hardware_address(address), "netns", str(self._keeper.pid)]
        _run("ip", "link", "add", "name", self._link, "type", "veth", "peer", *peer)
        _run("ip", "link", "set", "dev", self._link, "master", BRIDGE, "up")
        self.run("hostname", name)
        self.run("ip", "address", "add", f"{address}/24", "dev", "eth0")
        self.run("ip", "link", "set", "dev", "lo", "up")
        self.run("ip", "link", "set", "dev", "eth0", "up")

    def command(self, *words: str) -> list[str]:
        """The command line that runs `words` on this host, in its root directory, without a process in between."""
        return ["nsenter", "--target", str(self._keeper.pid), "--net", "--mount", "--uts", *words]

    def run(self, *words: str) -> None:
        """Runs a short command on this host, such as `mount`. It must succeed."""
        _run(*self.command(*words))

    def remove(self) -> None:
        """Unplugs the host: packets to its address vanish. The caller stops the processes that it has started."""
        _run("ip", "link", "delete", "dev", self._link)
        self._keeper.kill()
        self._keeper.communicate()


def _hardware_address(address: str) -> str:
    """Follows from the IP address, so that ARP caches stay valid when another host takes that address."""
    return "02:00:" + ":".join(f"{int(part):02x}" for part in address.split("."))


def _cover(path: str, text: str) -> None:
    """Replaces a file within the mount namespace."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        os.chmod(file.name, 0o644)
        _run("mount", "--bind", file.name, path)


def _run(*words: str) -> None:
    subprocess.run(words, check=True, timeout=COMMAND_SECONDS_MAX)
