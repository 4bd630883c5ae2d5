"""Runs all checks in the directory that the argument names."""

import sys
from pathlib import Path

from . import samples, tools


def main() -> None:
    work = Path(sys.argv[1])
    for program in ["jobs", "traitwire"]:
        tools.check(program, work / f"{program}-tools")
        samples.check(program, work / f"{program}-samples")


main()
