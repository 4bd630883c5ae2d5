"""A node that is not root, on directories that root has prepared."""

import os
import subprocess
from pathlib import Path

from .control_plane import PATIENCE_SECONDS, run
from .pod import create_volume

USER = 10001


def check(image: Path, backup: Path) -> None:
    def starts_quietly(data: str) -> None:
        serve = ["/usr/bin/traitwire", "serve", "--listen=127.0.0.1:0", "--stop-with-stdin", f"--data=/{data}"]
        command = ["chroot", f"--userspec={USER}:{USER}", str(image), *serve]
        node = subprocess.run(command, check=False, input="", capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        assert node.returncode == 0 and "can be used by others" not in node.stderr, f"{data}: {node.stderr}"

    create_volume(image / "volume", USER)
    starts_quietly("volume")
    (image / "volume/lost+found").rmdir()
    starts_quietly("volume")
    for owned, data in [("existing", "existing"), ("parent", "parent/new")]:
        (image / owned).mkdir()
        os.chown(image / owned, USER, USER)
        run("traitwire", "restore", backup, "--data", image / data)
        starts_quietly(data)
        run("traitwire", "debug", "recover", "--force-new-cluster", image / data)
        starts_quietly(data)
