"""Splits the rustdoc JSON of a released crate, some of whose items are now in a new one: `moved.py RELEASED NEW`.

cargo-semver-checks takes an item that is exported from another crate for a removed one. So this moves the items whose
paths the new crate has into a baseline for that crate, beside RELEASED, where they are compared.
"""

import gc
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

Crate = dict[str, Any]

# The new crate has these in a hidden module. `.ci/semver` checks only that their released paths still exist.
MOVED_TO_OTHER_PATHS = {"::rsm::InvalidInput", "::rsm::time_for"}


class Export(NamedTuple):
    """A public item or `use` in a public module."""

    path: str
    siblings: list[int]
    id: int
    # The item that it defines or uses.
    target: int


def exports(crate: Crate, module: int, path: str = "") -> Iterator[Export]:
    siblings = crate["index"][str(module)]["inner"]["module"]["items"]
    for member in list(siblings):
        item = crate["index"][str(member)]
        if item["visibility"] != "public" or "doc(hidden)" in str(item["attrs"]):
            continue
        used = item["inner"].get("use", item)
        if "module" in item["inner"]:
            yield from exports(crate, member, f"{path}::{item['name']}")
        else:
            yield Export(f"{path}::{used['name']}", siblings, member, used["id"])


def remove_empty_modules(crate: Crate, module: int) -> None:
    """`.ci/semver` checks by itself that every path is still exported."""
    siblings = crate["index"][str(module)]["inner"]["module"]["items"]
    for member in [member for member in siblings if "module" in crate["index"][str(member)]["inner"]]:
        remove_empty_modules(crate, member)
        if not any(exports(crate, member)):
            siblings.remove(member)


def main(released: Path, new: Path) -> None:
    new_crate = json.loads(new.read_text())
    new_paths = {export.path for export in exports(new_crate, new_crate["root"])}
    # Each crate has an index of its own.
    new_paths.remove("::index::SERVICES")
    staying = json.loads(released.read_text())
    moving = json.loads(released.read_text().replace(f'"{released.stem}"', f'"{new.stem}"'))
    moved = set()
    for export in exports(moving, moving["root"]):
        if export.path in new_paths:
            moved.add(export.target)
        else:
            export.siblings.remove(export.id)
    for export in exports(staying, staying["root"]):
        if export.target in moved or export.path in MOVED_TO_OTHER_PATHS:
            export.siblings.remove(export.id)
    for crate, file in [(staying, released), (moving, released.with_name(new.name))]:
        remove_empty_modules(crate, crate["root"])
        file.write_text(json.dumps(crate))
    print(f"semver: {len(moved)} items have moved to {new.stem}")


if __name__ == "__main__":
    # The collector would search the loaded documents again and again.
    gc.disable()
    main(Path(sys.argv[1]), Path(sys.argv[2]))
