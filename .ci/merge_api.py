"""Copies the items that one crate exports from another into its rustdoc JSON, as if it defined them itself.

Usage: merge_api.py OUTER.json INNER.json > MERGED.json. cargo-semver-checks sees one crate at a time, so it would
take every item that has moved to the inner crate for a removed one, and would not compare it.
"""

import gc
import json
import sys
from pathlib import Path
from typing import Any

# Where the format has ids: alone, in lists, or as the values of `links`.
ID_KEYS = {"id", "items", "impls", "implementations", "variants", "fields", "tuple", "links"}


def shifted(value: Any, offset: int, is_id: bool = False) -> Any:
    """The same value, with `offset` added to each id in it."""
    if isinstance(value, list):
        return [shifted(item, offset, is_id) for item in value]
    if isinstance(value, dict):
        are_links = is_id and all(type(member) is int for member in value.values())
        return {key: shifted(member, offset, are_links or key in ID_KEYS) for key, member in value.items()}
    if is_id and type(value) is int:
        return value + offset
    return value


def merge(outer: dict[str, Any], inner: dict[str, Any]) -> None:
    offset = 1 + max(int(key) for key in [*outer["index"], *outer["paths"]])
    crate_offset = max(int(key) for key in outer["external_crates"])
    own_ids = {}
    for key, summary in inner["paths"].items():
        if summary["crate_id"] == 0:
            own_ids[(summary["kind"], *summary["path"])] = int(key) + offset

    for item in outer["index"].values():
        export = item["inner"].get("use")
        summary = outer["paths"].get(str(export["id"])) if export else None
        if summary:
            export["id"] = own_ids.get((summary["kind"], *summary["path"]), export["id"])

    for key, crate in inner["external_crates"].items():
        outer["external_crates"][str(int(key) + crate_offset)] = crate
    # The tool knows a trait by the path of its definition.
    outer_name = outer["index"][str(outer["root"])]["name"]
    for summary in inner["paths"].values():
        if summary["crate_id"] == 0:
            summary["path"][0] = outer_name
    for table in ["index", "paths"]:
        for key, entry in inner[table].items():
            moved = shifted(entry, offset)
            if moved["crate_id"] != 0:
                moved["crate_id"] += crate_offset
            outer[table][str(int(key) + offset)] = moved


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    # The collector would search the loaded documents again and again.
    gc.disable()
    outer = json.loads(Path(sys.argv[1]).read_text())
    merge(outer, json.loads(Path(sys.argv[2]).read_text()))
    sys.stdout.write(json.dumps(outer))


if __name__ == "__main__":
    main()
