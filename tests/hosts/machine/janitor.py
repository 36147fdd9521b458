"""Removes a network's cgroups and files once its owner has gone: python -m hosts.machine.janitor DIRECTORY.

It is a process of its own, so that it also works after the owner was killed. It waits for the end of its input.
"""

import shutil
import signal
import sys
from pathlib import Path

from framework import cgroups


def record(directory: Path, groups: list[Path]) -> None:
    """Call it before the groups are created."""
    with open(directory / "cgroups", "a") as file:
        file.write("".join(f"{it}\n" for it in groups))


def remove(directory: Path) -> None:
    if (directory / "cgroups").exists():
        for group in (directory / "cgroups").read_text().splitlines():
            cgroups.remove(Path(group))
    shutil.rmtree(directory)


if __name__ == "__main__":
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    sys.stdin.read()
    remove(Path(sys.argv[1]))
