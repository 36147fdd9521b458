"""One host, as its owner sees it."""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from framework import cgroups
from framework.commands import Failed, command
from framework.machine import ROOT
from framework.waiting import until

from hosts.machine.init import WITHOUT_THE_KERNEL

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PYTHON_VARIABLES = {"PATH": PATH, "PYTHONPATH": str(ROOT / "tests"), "PYTHONDONTWRITEBYTECODE": "1"}
SHELL_VARIABLES = [f"PATH={PATH}", "HOME=/root", "LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive"]
NAMESPACES = ["--mount", "--net", "--uts", "--ipc", "--cgroup"]
SECONDS = 600
STILL_OPEN = "the shell is still open\n"


@dataclass(frozen=True)
class Outcome:
    status: int
    output: str
    errors: str

    def __str__(self) -> str:
        return f"exit status {self.status}\n{self.output}{self.errors}"


@dataclass(frozen=True)
class Place:
    """What the network gives a host."""

    name: str
    address: str
    state: Path
    groups: list[Path]
    # The first words of a command line whose further words end with the network.
    entering: list[str]
    # Connects the network namespace of a process to the bridge.
    connect: Callable[[int], None]


class Host:
    def __init__(self, place: Place, root: Path, mounts: Sequence[str]) -> None:
        self.name = place.name
        self.address = place.address
        self.pid: int | None = None
        self._place = place
        self._arguments = [str(root), str(place.state), place.name, *mounts]
        self._parent: subprocess.Popen[str] | None = None

    def boot(self) -> None:
        """Returns when systemd accepts commands. A unit that waits for other hosts may still be starting."""
        assert not self.pid, f"{self.name} is running"
        for group in self._place.groups:
            cgroups.make(group)
        # Only the new first process joins the groups, because version 2 allows no other one in their roots.
        words = [*self._place.entering, "unshare", "--pid", "--fork", *cgroups.joining(self._place.groups)]
        words += ["unshare", *NAMESPACES, sys.executable, "-m", "hosts.machine.init", *self._arguments]
        console = self._place.state / "console"
        with console.open("a") as log:
            self._parent = subprocess.Popen(
                words,
                env=PYTHON_VARIABLES,
                cwd="/",
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                start_new_session=True,
            )
        with self._parent.stdin, self._parent.stdout as output:
            number = output.readline()
            assert number, f"{self.name} did not start:\n{console.read_text()}"
            self.pid = int(number)
            self._place.connect(self.pid)
        until(lambda: self._parent.poll() is not None or self._has_booted(), f"{self.name} has booted")
        assert self._parent.poll() is None, f"{self.name} did not boot:\n{console.read_text()}"

    def _has_booted(self) -> bool:
        # Until the process is systemd, its root is the machine's.
        is_systemd = Path(f"/proc/{self.pid}/comm").read_text() == "systemd\n"
        return is_systemd and self.attempt("systemctl is-active dbus").status == 0

    def cut_power(self) -> None:
        """Kills every process at once. Unlike a real power cut, it keeps the writes that were not synced."""
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)
        self._wait_until_off()

    def reboot(self) -> None:
        """Stops the units in order, and boots again."""
        self.attempt("systemctl --no-block poweroff")
        self._wait_until_off()
        self.boot()

    def _wait_until_off(self) -> None:
        self._parent.wait(SECONDS)
        self.pid = None
        for group in self._place.groups:
            cgroups.remove(group)

    def entering(self, *words: object) -> list[str]:
        """The command line that runs `words` on the host, as root in /root."""
        assert self.pid, f"{self.name} is off"
        groups = [it / "init.scope" if (it / "init.scope").exists() else it for it in self._place.groups]
        enter = ["nsenter", f"--target={self.pid}", "--pid", *NAMESPACES, *WITHOUT_THE_KERNEL]
        return [*cgroups.joining(groups), *enter, "env", "-i", "--chdir=/root", *SHELL_VARIABLES, *map(str, words)]

    def attempt(self, script: str, stdin: str = "", timeout: float = SECONDS) -> Outcome:
        """Runs the script in bash, without any option."""
        words = self.entering("bash", "-c", script)
        done = subprocess.run(words, input=stdin, capture_output=True, text=True, errors="replace", timeout=timeout)
        return Outcome(done.returncode, done.stdout, done.stderr)

    def run(self, script: str, stdin: str = "", timeout: float = SECONDS) -> str:
        """Returns the output of the test's own commands, each of which must succeed."""
        done = self.attempt(f"set -euo pipefail\n{script}", stdin, timeout)
        if done.status:
            raise Failed(f"on {self.name}: {script.strip()[:400]}\n{done}")
        return done.output

    def paste(self, block: str, timeout: float = SECONDS) -> Outcome:
        """Runs a page's block as a reader's shell does, where a failed line does not stop the later ones."""
        done = self.attempt(f"{block}\nstatus=$?; printf %s '{STILL_OPEN}'; exit $status", timeout=timeout)
        assert done.output.endswith(STILL_OPEN), f"this block closes the shell on {self.name}:\n{block}\n{done}"
        return Outcome(done.status, done.output.removesuffix(STILL_OPEN), done.errors)

    def follow(self, block: str, timeout: float = SECONDS) -> str:
        """Pastes a block that must succeed, and returns its output."""
        done = self.paste(block, timeout)
        if done.status:
            raise Failed(f"on {self.name}:\n{block}\n{done}")
        return done.output

    def put(self, file: str, text: str, mode: int = 0o644) -> None:
        self.run(f"install -D -m {mode:o} /dev/stdin {shlex.quote(file)}", stdin=text)

    def copy(self, source: Path, directory: str) -> None:
        """Copies a file or directory of the machine into a directory of the host."""
        unpack = self.entering("sh", "-c", 'mkdir -p "$0" && tar -xC "$0" --no-same-owner', directory)
        pack = ["tar", "-chC", str(source.parent), source.name]
        command("bash", "-o", "pipefail", "-c", f"{shlex.join(pack)} | {shlex.join(unpack)}")

    def send(self, file: str, other: Host) -> None:
        """Copies a file or directory to the same path on another host, as scp would."""
        pack = self.entering("tar", "-cC", "/", file.lstrip("/"))
        command("bash", "-o", "pipefail", "-c", f"{shlex.join(pack)} | {shlex.join(other.entering('tar', '-xC', '/'))}")

    def journal(self, lines: int = 40) -> str:
        return self.attempt(f"journalctl --no-pager --lines={lines} | cut -c -400").output if self.pid else "it is off"
