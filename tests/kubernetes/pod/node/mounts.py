"""The node's view of the file system, in which its daemons cannot reach the host's settings, sockets and state."""

import socket
from pathlib import Path

from framework import cgroups, kubelets
from framework.commands import command

from kubernetes.pod.node import paths

NAME = "node"


def isolate(state: Path) -> None:
    socket.sethostname(NAME)
    hierarchies = cgroups.hierarchies()
    command("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    cgroups.mount_inside(hierarchies)
    cgroups.delegate(cgroups.MOUNT)
    command("mount", "-t", "tmpfs", "tmpfs", "/run")
    for name in ("lib", "log"):
        (state / name).mkdir()
        command("mount", "--bind", state / name, f"/var/{name}")
    paths.HOME.mkdir()
    # Only /proc/sys/net belongs to a namespace.
    for name in ("kernel", "vm", "fs"):
        command("mount", "--bind", "-o", "ro", f"/proc/sys/{name}", f"/proc/sys/{name}")
    for name, value in kubelets.SYSCTLS.items():
        if (setting := Path("/proc/sys", name)).exists():
            cover(setting, f"{value}\n")
    # kubelet requires shared mounts. They have no peer on the host, because `unshare` has made all of them private.
    command("mount", "--make-rshared", "/")


def cover(file: Path, text: str) -> None:
    """Shows the node another text in place of a file of the host."""
    target = file.resolve()
    if target.is_relative_to("/run"):
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text)
        return
    own = paths.HOME / "covers" / file.name
    own.parent.mkdir(exist_ok=True)
    own.write_text(text)
    command("mount", "--bind", own, target)
