"""Keeps compiled dependencies for the next clone on this machine: `dependencies.py save|restore TARGET CACHE`.

Only crates from a registry are kept. Cargo judges ours by the times of their files, which mean nothing in another
clone. The cache holds one generation, for one lock file, manifest and compiler.
"""

import fcntl
import hashlib
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
KEY_FILES = ("Cargo.lock", "Cargo.toml", "rust-toolchain.toml")
# The folders of a profile whose entries have the hash of a unit in their names.
UNIT_FOLDERS = (".fingerprint", "build", "deps")
UNIT = re.compile(r"(.+)-([0-9a-f]{16})(\.\w+)?")


def profiles(target: Path) -> Iterator[Path]:
    """The output folders of cargo, including those of the builds that tests start."""
    for folder, children, _ in os.walk(target):
        if ".fingerprint" in children:
            children.clear()
            yield Path(folder)


def units(folder: Path) -> Iterator[tuple[Path, str, str]]:
    """The entries of a folder, each with its name and its hash."""
    for path in folder.glob("*"):
        if found := UNIT.fullmatch(path.name):
            yield path, found[1], found[2]


def save(target: Path, generation: Path) -> None:
    lock = (ROOT / "Cargo.lock").read_text()
    foreign = set(re.findall(r'name = "(.+)"\nversion = .+\nsource = "registry', lock))
    foreign -= set(re.findall(r'name = "(.+)"\nversion = .+\n(?!source)', lock))
    shutil.rmtree(generation.parent, ignore_errors=True)
    unfinished = generation.with_name("unfinished")
    unfinished.mkdir(parents=True)
    for profile in profiles(target):
        kept = {unit for _, name, unit in units(profile / ".fingerprint") if name in foreign}
        for folder in UNIT_FOLDERS:
            for path in (path for path, _, unit in units(profile / folder) if unit in kept):
                copy = unfinished / path.relative_to(target)
                copy.parent.mkdir(parents=True, exist_ok=True)
                if path.is_dir():
                    shutil.copytree(path, copy, symlinks=True)
                else:
                    shutil.copy2(path, copy)
    unfinished.rename(generation)


def main(action: str, target: Path, cache: Path) -> None:
    generation = cache / hashlib.sha256(b"".join((ROOT / name).read_bytes() for name in KEY_FILES)).hexdigest()
    with cache.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if action == "save" and not generation.exists():
            save(target, generation)
        elif action == "restore" and generation.exists() and not target.exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=target.parent) as unfinished:
                os.rename(shutil.copytree(generation, Path(unfinished, "target"), symlinks=True), target)


if __name__ == "__main__":
    if len(sys.argv) != 4 or sys.argv[1] not in ("save", "restore"):
        sys.exit(__doc__)
    main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
