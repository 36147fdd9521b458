"""The node's long-running programs. They need no orderly stop: they end with the PID namespace."""

import json
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

from framework.waiting import until

from kubernetes.pod.node import paths


class Ended(Exception):
    """A daemon has exited."""


class Daemons:
    def __init__(self) -> None:
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, program: str, flags: Mapping[str, object]) -> None:
        words = [program, *(f"--{name}={value}" for name, value in flags.items())]
        with open(paths.LOGS / f"{program}.log", "ab") as log:
            self.running[program] = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def check(self) -> None:
        for program, process in self.running.items():
            if process.poll() is not None:
                raise Ended(f"{program} has exited with {process.returncode}")

    def until(self, holds: Callable[[], object], what: str) -> None:
        until(lambda: self.check() or holds(), what)


def configuration(name: str, content: str | Mapping[str, object]) -> Path:
    """Writes a file of a daemon. A mapping becomes JSON, which is also YAML."""
    file = paths.HOME / name
    file.parent.mkdir(exist_ok=True)
    file.write_text(content if isinstance(content, str) else json.dumps(content, indent=2, default=str))
    return file
