"""A bridge for hosts, in a network namespace from which no link leads to the machine or beyond it.

One process holds that namespace, and a PID namespace that contains those of the hosts. It ends when the owner's pipe
closes, for whatever reason. The kernel then ends all processes of the hosts, and removes their mounts and links.
"""

import contextlib
import fcntl
import os
import string
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from framework import cgroups
from framework.commands import Failed, command
from framework.machine import ROOT, Unavailable

from hosts.machine import janitor, roots
from hosts.machine.host import NAMESPACES, PYTHON_VARIABLES, Host, Place

STATES = roots.DIRECTORY / "running"
# Addresses for benchmarks (RFC 2544).
ADDRESSES = {f"host-{letter}": f"198.18.0.{number}" for number, letter in enumerate(string.ascii_lowercase[:8], 1)}


class Network:
    def __init__(self, directory: Path, holder: int) -> None:
        self.directory = directory
        self.hosts: list[Host] = []
        self._holder = holder
        self._ip(holder, "link add bridge type bridge", "link set bridge up")

    def host(self, root: Path, shared: Mapping[str, Path] | None = None, plain: Sequence[str] = ()) -> Host:
        """Boots the next host on an overlay of `root`.

        `shared` maps directories of the host to those of the machine, which it can only read. The directories `plain`
        are mount points outside the overlay, as containerd and Docker require.
        """
        name = list(ADDRESSES)[len(self.hosts)]
        state = self.directory / name
        for part in ("upper/etc", "work"):
            (state / part).mkdir(parents=True)
        names = "".join(f"{address} {it}\n" for it, address in ADDRESSES.items())
        files = {"hostname": f"{name}\n", "hosts": f"127.0.0.1 localhost\n{names}", "resolv.conf": ""}
        for file, text in files.items():
            (state / "upper/etc" / file).write_text(text)
        mounts = [f"ro:{source.resolve()}:{target}" for target, source in (shared or {}).items()]
        for number, target in enumerate(plain):
            (state / f"plain-{number}").mkdir()
            mounts.append(f"rw:{state}/plain-{number}:{target}")
        parents = cgroups.parents() + cgroups.beside_version_1()
        groups = [it / f"metastore-{self.directory.name}-{name}" for it in parents]
        janitor.record(self.directory, groups)
        entering = ["nsenter", f"--pid=/proc/{self._holder}/ns/pid_for_children"]
        place = Place(name, ADDRESSES[name], state, groups, entering, lambda pid: self._connect(name, pid))
        self.hosts.append(Host(place, root, mounts))
        self.hosts[-1].boot()
        return self.hosts[-1]

    def _connect(self, name: str, pid: int) -> None:
        # The link of an earlier boot may still exist. The hardware address stays, because the others remember it.
        port = f"port{pid}"
        hardware = f"02:00:00:00:00:{list(ADDRESSES).index(name) + 1:02x}"
        pair = f"link add {port} type veth peer name eth0 address {hardware} netns {pid}"
        self._ip(self._holder, pair, f"link set {port} master bridge up")
        self._ip(pid, "link set lo up", f"address add {ADDRESSES[name]}/24 dev eth0", "link set eth0 up")

    @staticmethod
    def _ip(pid: int, *lines: str) -> None:
        words = ["nsenter", f"--target={pid}", "--net", "ip", "-batch", "-"]
        command(*words, stdin="\n".join(lines), variables=PYTHON_VARIABLES)


def check() -> None:
    """Raises `Unavailable` if this machine cannot run the hosts."""
    if os.geteuid():
        raise Unavailable("the hosts require root")
    if subprocess.run([ROOT / ".ci/need", "ip", "mount", "nsenter", "setpriv", "unshare"]).returncode:
        raise Unavailable("the hosts require the programs that .ci/need has named")
    cgroups.parents()
    try:
        command("unshare", *NAMESPACES, "--pid", "--fork", "--mount-proc", "true")
    except Failed as error:
        raise Unavailable(f"the hosts require namespaces of their own: {error}") from error


def _lock(directory: Path, flags: int = 0) -> int:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | flags)
    except BlockingIOError:
        os.close(descriptor)
        raise
    return descriptor


def _new_directory() -> tuple[Path, int]:
    """A directory and its lock. Also removes those whose janitors were killed together with their owners."""
    STATES.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as locks:
        locks.callback(os.close, _lock(STATES))
        for other in STATES.iterdir():
            with contextlib.suppress(BlockingIOError, FileNotFoundError):
                locks.callback(os.close, _lock(other, fcntl.LOCK_NB))
                janitor.remove(other)
        directory = Path(tempfile.mkdtemp(prefix="hosts-", dir=STATES))
        return directory, _lock(directory)


def _until_closed(words: Sequence[object], **options: object) -> subprocess.Popen:
    """Starts a process that waits for the end of its input. No signal for the owner's process group reaches it."""
    line = list(map(str, words))
    return subprocess.Popen(line, stdin=subprocess.PIPE, env=PYTHON_VARIABLES, start_new_session=True, **options)


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    """A temporary directory, which is also removed if its owner is killed."""
    directory, lock = _new_directory()
    with _until_closed([sys.executable, "-m", "hosts.machine.janitor", directory], pass_fds=[lock]):
        os.close(lock)
        yield directory


@contextlib.contextmanager
def network() -> Iterator[Network]:
    check()
    holding = ["unshare", "--net", "--pid", "--kill-child", "sh", "-c", "echo; exec cat"]
    with scratch() as directory, _until_closed(holding, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline(), "the network's namespaces were not created"
        yield Network(directory, holder.pid)
