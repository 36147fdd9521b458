"""The cgroups of a test's node or host, in version 1 or 2. No setting of an existing cgroup changes.

It has a group of its own in each hierarchy, which is the root of its cgroup namespace. A node's daemons run in the
child `daemons`, because version 2 allows no process in a group that passes controllers to its children.
"""

import os
from pathlib import Path

from framework.commands import command
from framework.machine import Unavailable
from framework.waiting import until

MOUNT = Path("/sys/fs/cgroup")
DAEMONS = "daemons"
REQUIRED = {"cpu", "memory", "pids"}
# The node's dozens of processes together get the CPU time of this many processes of a busy host.
WEIGHT = 4


def is_unified() -> bool:
    return (MOUNT / "cgroup.controllers").exists()


def _memberships() -> dict[str, str]:
    """The group of this process by the controllers of each hierarchy. Version 2 has the empty name."""
    lines = [it.split(":", 2) for it in Path("/proc/self/cgroup").read_text().splitlines()]
    return {controllers: group for _, controllers, group in lines if bool(controllers) != is_unified()}


def _directory(controllers: str, group: str) -> Path | None:
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        _, _, _, root, mount, *_, kind, _, options = line.split()
        is_hierarchy = kind == "cgroup" and set(controllers.split(",")) <= set(options.split(","))
        if (is_hierarchy if controllers else kind == "cgroup2") and Path(group).is_relative_to(root):
            return mount / Path(group).relative_to(root)
    return None


def beside_version_1() -> list[Path]:
    """The group of this process in version 2, if the machine has both versions. systemd then uses it too."""
    lines = [] if is_unified() else Path("/proc/self/cgroup").read_text().splitlines()
    return [found for it in lines if it.startswith("0::") and (found := _directory("", it.removeprefix("0::")))]


def parents() -> list[Path]:
    """The groups below which the test's groups belong."""
    own = [found for it in _memberships().items() if (found := _directory(*it))]
    if not own or not all(os.access(it, os.W_OK) for it in own):
        raise Unavailable(f"the test requires writable cgroups in {MOUNT}")
    if not is_unified():
        return own
    for group in [own[0], *own[0].parents]:
        passed = group / "cgroup.subtree_control"
        if passed.exists() and REQUIRED <= set(passed.read_text().split()):
            return [group]
    raise Unavailable(
        f"no cgroup above this process has {', '.join(sorted(REQUIRED))} in its cgroup.subtree_control;"
        " in a container, run .ci/delegate-cgroups first"
    )


def create(group: Path) -> None:
    make(group)
    make(group / DAEMONS)
    for setting, default in (("cpu.shares", 1024), ("cpu.weight", 100)):
        if (group / setting).exists():
            (group / setting).write_text(str(WEIGHT * default))


def make(group: Path) -> None:
    group.mkdir()
    # In version 1, a new cpuset is empty and accepts no process.
    for setting in ("cpuset.cpus", "cpuset.mems"):
        if not is_unified() and (group / setting).exists():
            (group / setting).write_text((group.parent / setting).read_text())


def joining(groups: list[Path]) -> list[str]:
    """The first words of a command line, whose further words run in these groups."""
    script = 'while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs" || exit; shift; done; shift; exec "$@"'
    return ["sh", "-c", script, "sh", *map(str, groups), "--"]


def remove(group: Path) -> None:
    """Waits until no process is in the group or below it."""

    def is_removed() -> bool:
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
        return not group.exists()

    until(is_removed, f"the processes in {group} have ended")


def mount(memberships: list[str], top: Path) -> list[Path]:
    """Mounts the hierarchies, in new mount and cgroup namespaces, and returns their directories."""
    roots = [top / it.removeprefix("name=") for it in memberships]
    if memberships == [""]:
        command("mount", "-t", "cgroup2", "cgroup2", top)
    else:
        command("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", top)
        for controllers, root in zip(memberships, roots, strict=True):
            root.mkdir()
            options = f"none,{controllers}" if controllers.startswith("name=") else controllers
            command("mount", "-t", "cgroup", "-o", options, "cgroup", root)
            for alias in set(root.name.split(",")) - {root.name}:
                (top / alias).symlink_to(root.name)
    return roots


def mount_inside(memberships: list[str]) -> None:
    """Mounts the hierarchies in the node's namespaces, and moves the node's processes to `daemons`."""
    for root in mount(memberships, MOUNT):
        for pid in (1, os.getpid()):
            (root / DAEMONS / "cgroup.procs").write_text(str(pid))


def hierarchies() -> list[str]:
    """The argument of `mount` and `mount_inside`. It must be read while the host's /sys is visible."""
    return list(_memberships())


def delegate(group: Path) -> None:
    """In version 2, passes all controllers to the children. The group itself must contain no process."""
    if is_unified():
        controllers = (group / "cgroup.controllers").read_text().split()
        (group / "cgroup.subtree_control").write_text(" ".join(f"+{it}" for it in controllers))
