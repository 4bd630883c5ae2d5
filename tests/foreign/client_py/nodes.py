"""Nodes for the tests."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def new_node(binary: str, data: Path, *options: str) -> Iterator[str]:
    """Runs an empty node, and yields its URL."""
    command = [binary, "serve", "--listen=127.0.0.1:0", f"--data={data}", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:
        try:
            assert node.stdout
            url = re.search(r"https?://[0-9.:]+", node.stdout.readline())
            assert url, f"{command} does not listen"
            yield url[0]
        finally:
            node.kill()
