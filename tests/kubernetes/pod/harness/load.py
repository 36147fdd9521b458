"""Clients of a release, which connect through its Service: tests/clients/go/load.go, and what it has recorded."""

import itertools
import os
import subprocess
import threading
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from framework.commands import command

from kubernetes.pod.node import paths

CLIENTS = 5
STOP_SECONDS = 60
PROGRAM = paths.HOME / "bin/load"


def build(program: Path) -> None:
    """On the host, because Go may have to fetch modules."""
    go = ["go", "-C", paths.ROOT / "tests/clients/go", "build", "-mod=readonly", "-trimpath", "-o", program, "."]
    command(*go, timeout=1800, variables=os.environ | {"CGO_ENABLED": "0"})


@dataclass(frozen=True)
class Call:
    ended: float
    client: int
    key: str
    error: str


class Load:
    def __init__(self, prefix: str, flags: list[str]) -> None:
        self.prefix = prefix
        self.calls: list[Call] = []
        self.last_acknowledged = [0.0] * CLIENTS
        words = [PROGRAM, "load", f"--prefix={prefix}", *flags]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self) -> None:
        for line in self.process.stdout:
            milliseconds, client, key, error = line.rstrip("\n").split(" ", 3)
            call = Call(int(milliseconds) / 1000, int(client), key, error)
            self.calls.append(call)
            if not error:
                self.last_acknowledged[call.client] = call.ended

    def stop(self) -> None:
        """Waits for the calls that are under way."""
        self.process.stdin.close()
        self.reader.join(STOP_SECONDS)
        self.process.kill()
        self.process.wait()

    def acknowledged(self) -> set[str]:
        return {it.key for it in list(self.calls) if not it.error}

    def longest_pause(self, since: float, until: float) -> float:
        """The longest time for which one of the clients had no write acknowledged."""
        times: list[list[float]] = [[since, until] for _ in range(CLIENTS)]
        for call in list(self.calls):
            if not call.error and since < call.ended < until:
                times[call.client].append(call.ended)
        return max(after - before for it in times for before, after in itertools.pairwise(sorted(it)))

    def errors(self, since: float, until: float) -> Counter[str]:
        return Counter(it.error for it in list(self.calls) if it.error and since < it.ended <= until)
