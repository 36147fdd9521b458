"""A memory limit for each process, as a container has. It includes the page cache, and core sizes itself by it."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import servers

CONTROLLER = Path("/sys/fs/cgroup/memory")
# Takes the parent group, the limit in bytes, and the command.
ENTER = 'mkdir "$1/$$" && echo "$2" >"$1/$$/memory.limit_in_bytes" && echo $$ >"$1/$$/cgroup.procs"'


def own_group() -> Path | None:
    """The group of this process, if groups can be made below it. Its limits hold for those too."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers == "memory" and os.access(group := CONTROLLER / path.lstrip("/"), os.W_OK):
            return group
    return None


def described(mib: int) -> str:
    if mib and not own_group():
        return "**no memory limit**, which requires root and cgroup v1"
    return f"a memory limit of {mib:,} MiB" if mib else "no memory limit"


@contextlib.contextmanager
def wrapper(mib: int) -> Iterator[list[str]]:
    """The words in front of a command that limit it to `mib`; 0 is no limit. All servers end with the block."""
    with contextlib.ExitStack() as stack:
        words = []
        if mib and (own := own_group()):
            parent = own / f"metastore-bench-{os.getpid()}"
            parent.mkdir()
            stack.callback(remove, parent)
            words = ["sh", "-c", f'{ENTER} && shift 2 && exec "$@"', "-", str(parent), str(mib << 20)]
        stack.callback(servers.end_all)
        yield words


def remove(parent: Path) -> None:
    for group in filter(Path.is_dir, parent.iterdir()):
        group.rmdir()
    parent.rmdir()
