"""The programs in `releases/` work against today's nodes, with the clients of their release and with today's."""

import os
import socket
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from nodes import new_node

HERE = Path(__file__).parent
FIXTURES = HERE.parents[1] / "releases/fixtures"
RELEASES = sorted(archive.parent.name for archive in FIXTURES.glob("*/python.tar.gz"))
assert RELEASES, f"no release in {FIXTURES} has Python clients"

BINARIES = {"store": os.environ["PATH_OF_STORE"], "jobs": os.environ["PATH_OF_JOBS"]}
PATIENCE_SECONDS = 300


def program_of(release: str) -> Path:
    return HERE / f"releases/of_{release}.py"


def run(release: str, clients: Path) -> None:
    with (
        new_node(BINARIES["store"], clients / "store-data") as store_url,
        new_node(BINARIES["jobs"], clients / "jobs-data") as jobs_url,
        socket.socket() as dead,
    ):
        # A port that is bound refuses connections until it listens, and no other test can take it.
        dead.bind(("127.0.0.1", 0))
        dead_url = f"http://127.0.0.1:{dead.getsockname()[1]}"
        command = [sys.executable, str(program_of(release)), store_url, jobs_url, dead_url]
        subprocess.run(command, env=os.environ | {"PYTHONPATH": str(clients)}, check=True, timeout=PATIENCE_SECONDS)


@pytest.mark.parametrize("release", RELEASES)
def test_the_clients_of_a_release_call_todays_nodes(release: str, tmp_path: Path) -> None:
    with tarfile.open(FIXTURES / release / "python.tar.gz") as archive:
        for module in BINARIES:
            source = archive.extractfile(f"{module}.py")
            assert source
            (tmp_path / f"{module}.py").write_bytes(source.read())
    run(release, tmp_path)


@pytest.mark.parametrize("release", RELEASES)
def test_the_program_of_a_release_works_with_todays_clients(release: str, tmp_path: Path) -> None:
    for module, binary in BINARIES.items():
        subprocess.run([binary, "schema", "export", "--python", tmp_path / f"{module}.py"], check=True)
    run(release, tmp_path)
    # A type that is gone or has changed breaks the checks of a user, even if the program still runs.
    mypy = [sys.executable, "-m", "mypy", "--strict", str(program_of(release))]
    subprocess.run(mypy, env=os.environ | {"MYPYPATH": str(tmp_path)}, check=True)
