"""The node as the host sees it: a directory in the cache, some cgroups, and one process that holds the namespaces.

The kernel ends all of the node's processes with that one, and then removes its mounts, loop devices and network.
That process in turn ends with the one that has started it.
"""

import contextlib
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from framework import cgroups
from framework.commands import Failed, command
from framework.machine import Unavailable
from framework.waiting import until

from kubernetes.pod.node import images, packages, paths
from kubernetes.pod.node.network import FAMILIES

STATES = paths.CACHE / "nodes"
NAMESPACES = ["--net", "--mount", "--uts", "--ipc", "--cgroup"]
START_SECONDS = 600
LOG_TAIL_LINES = 15


class Broken(Exception):
    """The node did not start."""


class Node:
    def __init__(self, name: str) -> None:
        self.state = STATES / name

    def inside(self, path: Path) -> Path:
        """Where the host finds a file of the node's /var/lib or /var/log."""
        return self.state / path.relative_to("/var")

    def recall(self) -> dict:
        return json.loads((self.state / "node.json").read_text())

    def remember(self, **facts: object) -> None:
        before = self.recall() if (self.state / "node.json").exists() else {}
        (self.state / "node.new").write_text(json.dumps(before | facts))
        (self.state / "node.new").rename(self.state / "node.json")

    def lock(self) -> IO[str] | None:
        """Whoever runs the node holds its lock. Returns None if another process does."""
        file = open(self.state / "lock", "w")
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            file.close()
            return None
        return file

    def is_running(self) -> bool:
        with _directory_of_states():
            return self.state.exists()

    def entering(self, *words: object) -> list[str]:
        """The command line that runs `words` inside the node, in the current directory."""
        facts = self.recall()
        groups = [Path(it) / cgroups.DAEMONS for it in facts["cgroups"]]
        enter = ["nsenter", f"--target={facts['pid']}", *NAMESPACES, f"--pid=/proc/{facts['pid']}/ns/pid_for_children"]
        proxies = [f"--unset={it}" for it in os.environ if it.lower().endswith("_proxy")]
        variables = [f"{name}={text}" for name, text in facts["variables"].items()]
        return [
            *cgroups.joining(groups),
            *enter,
            "env",
            f"--chdir={Path.cwd()}",
            *proxies,
            *variables,
            *map(str, words),
        ]

    def load(self, archives: Path, *tags: str) -> None:
        command(*self.entering(sys.executable, "-m", "kubernetes.pod.node.images", archives, *tags))

    def logs(self) -> str:
        """The last lines of each daemon's log."""
        files = [*sorted(self.inside(paths.LOGS).glob("*.log")), self.state / "init.log"]
        tails = {it.name: it.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:] for it in files}
        return "\n".join(f"--- {name}\n" + "\n".join(it[:400] for it in lines) for name, lines in tails.items())

    def remove(self) -> None:
        groups = self.recall()["cgroups"] if (self.state / "node.json").exists() else []
        for group in groups:
            cgroups.remove(Path(group))
        shutil.rmtree(self.state)


@contextlib.contextmanager
def _directory_of_states() -> Iterator[None]:
    """Locks the directory, and removes the remains of nodes whose owners were killed."""
    STATES.mkdir(parents=True, exist_ok=True)
    with open(paths.CACHE / "nodes.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for node in [Node(it.name) for it in STATES.iterdir()]:
            if abandoned := node.lock():
                with abandoned:
                    node.remove()
        yield


def check(family: str) -> None:
    """Raises `Unavailable` if this machine cannot run the node."""
    if os.geteuid():
        raise Unavailable("the node requires root")
    for directory in (paths.ROOT, paths.CACHE):
        if any(directory.is_relative_to(it) for it in ("/var/lib", "/var/log", "/run")):
            raise Unavailable(f"the node has its own /var/lib, /var/log and /run, which would hide {directory}")
    if 6 in FAMILIES[family] and not Path("/proc/sys/net/ipv6").exists():
        raise Unavailable("the kernel does not support IPv6")
    if not Path("/dev/loop-control").exists():
        raise Unavailable("the node's volumes require loop devices")
    cgroups.parents()
    try:
        command("unshare", *NAMESPACES, "--pid", "--fork", "--mount-proc", "true")
    except (Failed, FileNotFoundError) as error:
        raise Unavailable(f"the node requires namespaces of its own: {error}") from error


def _variables(path: str) -> dict[str, str]:
    return {
        "PATH": f"{paths.HOME}/bin:{path}",
        "PYTHONPATH": f"{paths.ROOT}/tests",
        "PYTHONDONTWRITEBYTECODE": "1",
        "METASTORE_CACHE": str(paths.CACHE.parent),
        "KUBECONFIG": str(paths.KUBECONFIG),
        "KUBECACHEDIR": f"{paths.HOME}/kubectl",
        **{f"HELM_{it}_HOME": f"{paths.HOME}/helm" for it in ("CACHE", "CONFIG", "DATA")},
    }


@contextlib.contextmanager
def running(name: str, programs: Path | None, family: str = "ipv4") -> Iterator[Node]:
    """A node with the images of `programs`, or with those that the Dockerfile compiles. Call it in the main thread."""
    check(family)
    variables = _variables(packages.fetch())
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    archives = images.build(programs)
    node = Node(name)
    with contextlib.ExitStack() as stack:
        with _directory_of_states():
            if node.state.exists():
                raise Broken(f"a node with the name {name} is running")
            node.state.mkdir()
            stack.enter_context(node.lock() or contextlib.nullcontext())
        stack.callback(_remove, node)
        groups = [it / f"metastore-node-{os.getpid()}" for it in cgroups.parents()]
        node.remember(cgroups=list(map(str, groups)), variables=variables, owner=os.getpid())
        for group in groups:
            cgroups.create(group)
        holder = _start(node, groups, [archives, family], variables)
        stack.callback(holder.wait)
        stack.callback(holder.kill)
        node.remember(pid=holder.pid)
        with contextlib.suppress(AssertionError):
            until(lambda: node.inside(paths.READY).exists() or holder.poll() is not None, "it starts", START_SECONDS)
        if not node.inside(paths.READY).exists():
            raise Broken(f"the node did not start:\n{node.logs()}")
        yield node


def _start(node: Node, groups: list[Path], arguments: list[object], variables: dict[str, str]) -> subprocess.Popen:

    unshare = ["setpriv", "--pdeathsig=KILL", "unshare", *NAMESPACES, "--pid", "--kill-child", "--mount-proc"]
    init = [sys.executable, "-m", "kubernetes.pod.node.init", str(node.state), *map(str, arguments)]
    with open(node.state / "init.log", "w") as log:
        holder = subprocess.Popen(
            [*cgroups.joining(groups), *unshare, *init],
            env=variables,
            cwd="/",
            stdin=subprocess.PIPE,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    own = os.readlink("/proc/self/ns/cgroup")
    until(lambda: holder.poll() is not None or os.readlink(f"/proc/{holder.pid}/ns/cgroup") != own, "it has namespaces")
    # `init` cannot move `unshare`, which stays outside the PID namespace.
    for group in groups if holder.poll() is None else []:
        (group / cgroups.DAEMONS / "cgroup.procs").write_text(str(holder.pid))
    # `init` waits for this.
    holder.stdin.close()
    return holder


def _remove(node: Node) -> None:
    """A second Ctrl-C waits until the node is gone."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
    try:
        with _directory_of_states():
            node.remove()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
