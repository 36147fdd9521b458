"""The first process of a host, which becomes systemd: python -m hosts.machine.init ROOT STATE NAME [MOUNT...].

A MOUNT is OPTIONS:DIRECTORY:TARGET. The process starts in new namespaces, but with the machine's /proc.
"""

import os
import socket
import stat
import sys
from pathlib import Path

from framework import cgroups
from framework.commands import command

# These capabilities act on the whole machine, in any namespace.
WITHOUT_THE_KERNEL = [
    "setpriv",
    "--bounding-set=-sys_module,-sys_time,-sys_rawio,-syslog,-audit_control,-audit_read,-mac_admin,-mac_override",
]
DEVICES = {"null": (1, 3), "zero": (1, 5), "full": (1, 7), "random": (1, 8), "urandom": (1, 9), "tty": (5, 0)}
LINKS = {
    "ptmx": "pts/ptmx",
    "fd": "/proc/self/fd",
    "stdin": "/proc/self/fd/0",
    "stdout": "/proc/self/fd/1",
    "stderr": "/proc/self/fd/2",
}
# Without the variable, systemd 256 and 257 refuse version 1 of cgroups.
SYSTEMD = ["/lib/systemd/systemd", "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1"]


def mount(kind: str, target: Path, options: str) -> None:
    target.mkdir(exist_ok=True)
    command("mount", "-t", kind, "-o", options, kind, target)


def bind(source: Path, target: Path, options: str) -> None:
    command("mount", "--bind", "-o", options, source, target)


def mount_devices(dev: Path, console: Path) -> None:
    mount("tmpfs", dev, "mode=755")
    for name, numbers in DEVICES.items():
        os.mknod(dev / name, stat.S_IFCHR, os.makedev(*numbers))
        (dev / name).chmod(0o666)
    for name, target in LINKS.items():
        (dev / name).symlink_to(target)
    mount("devpts", dev / "pts", "newinstance,ptmxmode=666,mode=620,gid=5")
    mount("tmpfs", dev / "shm", "mode=1777")
    (dev / "console").touch()
    bind(console, dev / "console", "rw")


def mount_kernel(top: Path) -> None:
    mount("proc", top / "proc", "nosuid,nodev,noexec")
    # Only /proc/sys/net belongs to a namespace.
    bind(top / "proc/sys", top / "proc/sys", "ro")
    bind(Path("/proc/sys/net"), top / "proc/sys/net", "rw")
    for name in ("sysrq-trigger", "irq", "bus", "fs"):
        if (top / "proc" / name).exists():
            bind(top / "proc" / name, top / "proc" / name, "ro")
    mount("sysfs", top / "sys", "ro")
    cgroups.mount(cgroups.hierarchies(), top / "sys/fs/cgroup")
    if (cgroups.MOUNT / "unified/cgroup.procs").exists():
        mount("cgroup2", top / "sys/fs/cgroup/unified", "rw")


def main(root: Path, state: Path, name: str, mounts: list[str]) -> None:
    # The owner needs this process's number on the machine to connect the network, and then closes the input.
    print(os.readlink("/proc/self"), flush=True)
    sys.stdin.read()
    socket.sethostname(name)
    top = state / "top"
    mount("overlay", top, f"lowerdir={root},upperdir={state}/upper,workdir={state}/work")
    mount_devices(top / "dev", state / "console")
    mount_kernel(top)
    mount("tmpfs", top / "run", "mode=755")
    for options, source, target in (it.split(":") for it in mounts):
        (top / target.lstrip("/")).mkdir(parents=True, exist_ok=True)
        bind(Path(source), top / target.lstrip("/"), options)
    os.chdir(top)
    command("pivot_root", ".", "mnt")
    command("umount", "--lazy", "/mnt")
    # systemd leaves this to a container's manager. Units' sandboxes and kubelet require it.
    command("mount", "--make-rshared", "/")
    os.execvpe("setpriv", [*WITHOUT_THE_KERNEL, *SYSTEMD], {"container": "other", "PATH": os.environ["PATH"]})


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3], sys.argv[4:])
