"""Clients of a release: tests/clients/go/load.go, the Service through which it connects, and what it has recorded."""

import itertools
import os
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

CLIENTS = 5


@dataclass(frozen=True)
class Call:
    ended: float
    client: int
    key: str
    error: str


class Load:
    """`endpoints` returns the ready addresses of the client Service. `flags` are further ones of the program."""

    def __init__(self, directory: Path, prefix: str, endpoints: Callable[[], list[str]], flags: list[str]) -> None:
        self.prefix, self.endpoints, self.file = prefix, endpoints, directory / "endpoints"
        self.calls: list[Call] = []
        self.last_acknowledged = [0.0] * CLIENTS
        self.publish()
        words = [os.environ["METASTORE_LOAD_BIN"], "load", f"--endpoints={self.file}", f"--prefix={prefix}"]
        self.process = subprocess.Popen(words + flags, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.threads = [threading.Thread(target=it, daemon=True) for it in (self.read, self.follow)]
        for thread in self.threads:
            thread.start()

    def publish(self) -> None:
        fresh = self.file.with_suffix(".new")
        fresh.write_text(" ".join(f"{it}:2379" for it in sorted(self.endpoints())))
        fresh.rename(self.file)

    def follow(self) -> None:
        while self.process.poll() is None:
            self.publish()
            time.sleep(0.1)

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
        for thread in self.threads:
            thread.join()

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
