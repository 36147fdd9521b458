"""What an operator does to a large store in little memory, each step timed and verified, beside a tenth of that store.

SIZE_GB          the logical size of a store of Kubernetes' objects (30); 0 for none
SIZE_KEYS        the keys of a store of small values (20,000,000); 0 for none
SIZE_MEMORY_MIB  the memory limit of each process (2,048); 0 for none

At most two copies of a store exist at a time, each with about a third of its logical size.
"""

import contextlib
import http.client
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import memory_limit
import report
import servers
from cluster import our_member
from servers import Failed, say
from snapshots import Step, start_sidecar

NODE_BYTES = 155_700
NODE_OBJECTS = 12
SMALL_VALUE_BYTES = 100
STEP_LIMIT_S = 3600
# This part of the fill comes just before `kill -9`, so that the start has a log to apply.
LAST_PART = 0.01


class Content(NamedTuple):
    label: str
    keys: int
    first_fill: str
    last_fill: str


def objects(gb: float) -> Content:
    nodes = round(gb * 1e9 / NODE_BYTES)
    most = int(nodes * (1 - LAST_PART))
    fill = "large-fill --connections 2 --in-flight 64 --nodes"
    return Content(f"{gb:g} GB", nodes * NODE_OBJECTS, f"{fill} {most}", f"{fill} {nodes} --first-node {most}")


def small_keys(keys: int) -> Content:
    most = int(keys * (1 - LAST_PART))
    last = servers.bulk_fill(keys - most, SMALL_VALUE_BYTES, "--prefix last/")
    return Content(f"{keys:,} keys of {SMALL_VALUE_BYTES} B", keys, servers.bulk_fill(most, SMALL_VALUE_BYTES), last)


class Member:
    def __init__(self, name: str, place: Path, wrapper: Sequence[str]) -> None:
        self.name, self.wrapper = name, wrapper
        self.data, self.log = place / name, place / f"{name}.log"
        self.port, self.peer = servers.free_port(), f"http://127.0.0.1:{servers.free_port()}"
        self.process: subprocess.Popen[bytes]

    def start(self, *others: Member) -> None:
        listed = ",".join(f"{member.name}={member.peer}" for member in (*others, self))
        client = f"http://127.0.0.1:{self.port}"
        command, variables = our_member(servers.CORE, listed, self.name, self.data, client, self.peer, self.peer)
        variables["METASTORE_INITIAL_CLUSTER_STATE"] = "existing" if others else "new"
        self.process = servers.start([*self.wrapper, *command], self.log, variables)

    def call(self, path: str, **request: object) -> dict[str, Any]:
        """A call through the JSON gateway."""
        try:
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, STEP_LIMIT_S)) as connection:
                connection.request("POST", f"/v3/{path}", json.dumps(request))
                response = connection.getresponse()
                body = response.read()
        except OSError as error:
            raise Failed(f"{path}: {error}") from None
        if response.status != 200:
            raise Failed(f"{path}: {body.decode()}")
        return dict(json.loads(body))

    def until(self, attempt: Callable[[], object]) -> None:
        """Repeats `attempt` until it succeeds, as long as this member runs."""
        deadline = time.monotonic() + STEP_LIMIT_S
        while True:
            try:
                attempt()
                return
            except Failed as failure:
                if self.process.poll() is not None or time.monotonic() > deadline:
                    state = f"{self.name} has the exit code {self.process.returncode}"
                    raise Failed(f"{failure}; {state}\n{self.log.read_text()[-2000:]}") from None
            time.sleep(0.02)

    def until_it_serves(self) -> None:
        self.until(lambda: self.call("kv/range", key="AA=="))

    def load(self, work: str) -> dict[str, Any]:
        return dict(servers.load(self.port, f"{work} --deadline {STEP_LIMIT_S}", limit=STEP_LIMIT_S + 10))

    def state(self) -> tuple[int, int]:
        """The number of keys, and the revision."""
        response = self.call("kv/range", key="AA==", range_end="AA==", count_only=True)
        return int(response["count"]), int(response["header"]["revision"])

    def peak_mib(self) -> float:
        if self.process.poll() is not None:
            raise Failed(f"{self.name} has ended with {self.process.returncode}\n{self.log.read_text()[-2000:]}")
        return float(servers.memory_mib(self.process.pid)[2])


class Trial:
    """The steps with one store. `figures` has the time and the peak RSS of each."""

    def __init__(self, content: Content, place: Path, wrapper: Sequence[str]) -> None:
        self.content, self.place, self.wrapper = content, place, wrapper
        self.core = Member("first", place, wrapper)
        self.backups = place / "backups"
        self.figures: dict[str, str] = {}
        self.began = 0.0
        self.expected, self.hash = (0, 0), 0

    def run(self) -> None:
        self.core.start()
        self.core.until_it_serves()
        self.begin()
        self.core.load(self.content.first_fill)
        self.note("fill")
        self.restart("restart after SIGTERM", signal.SIGTERM)
        self.core.load(self.content.last_fill)
        self.restart("restart after kill -9", signal.SIGKILL)
        self.expected = self.core.state()
        expect("the number of keys", self.content.keys, self.expected[0])
        servers.settle()
        self.figures["files"] = f"{servers.disk_mib(self.core.data):,} MiB"
        for step in (self.hash_kv, self.add_member, self.back_up, self.restore):
            step()

    def begin(self) -> None:
        if self.core.process.poll() is None:
            servers.reset_peak(self.core.process.pid)
        self.began = time.monotonic()

    def note(self, label: str, *other_peaks_mib: float) -> None:
        seconds, peak = time.monotonic() - self.began, max([self.core.peak_mib(), *other_peaks_mib])
        self.figures[label] = f"{report.number(seconds)} s, {report.number(peak)} MiB"
        say(f"{self.content.label}: {label}: {self.figures[label]}")

    def verify(self, member: Member) -> None:
        expect(f"the keys and the revision of {member.name}", self.expected, member.state())
        expect(f"the hash of {member.name}", self.hash, member.load("checksum")["hash"])

    def restart(self, label: str, how: signal.Signals) -> None:
        before = self.core.state()
        self.begin()
        servers.end(self.core.process, how)
        self.core.start()
        self.core.until_it_serves()
        self.note(label)
        expect(f"the keys and the revision after the {label}", before, self.core.state())

    def hash_kv(self) -> None:
        self.begin()
        self.hash = self.core.load("checksum")["hash"]
        self.note("HashKV")

    def add_member(self) -> None:
        new = Member("second", self.place, self.wrapper)
        self.begin()
        added = self.core.call("cluster/member/add", peerURLs=[new.peer], isLearner=True)["member"]["ID"]
        new.start(self.core)
        new.until(lambda: self.core.call("cluster/member/promote", ID=added))
        new.until_it_serves()
        self.note("new member, until it votes", new.peak_mib())
        self.verify(new)
        new.until(lambda: self.core.call("cluster/member/remove", ID=added))
        servers.end(new.process)
        shutil.rmtree(new.data)

    def back_up(self) -> None:
        log = self.place / "sidecar.log"
        self.begin()
        sidecar, _, variables = start_sidecar(self.core.data, self.backups, log, self.wrapper)
        command = Step([*self.wrapper, servers.SIDECAR, "backup"], log, variables, STEP_LIMIT_S).wait()
        self.note("backup to a directory", command.peak_mib + servers.memory_mib(sidecar.pid)[2])
        servers.end(sidecar)

    def restore(self) -> None:
        servers.end(self.core.process)
        shutil.rmtree(self.core.data)
        restore = [servers.CORE, "restore", self.backups.as_uri(), "--data-dir", self.core.data, "--bump-revision=0"]
        self.begin()
        command = Step([*self.wrapper, *restore], self.place / "restore.log", None, STEP_LIMIT_S).wait()
        self.core.start()
        self.core.until_it_serves()
        self.note("restore and start", command.peak_mib)
        self.verify(self.core)


def expect(what: str, right: object, found: object) -> None:
    if found != right:
        raise Failed(f"{what}: {found} instead of {right}")


def measure_size(directory: Path, quick: bool) -> None:
    gb = float(os.environ.get("SIZE_GB", 0.1 if quick else 30))
    keys = int(os.environ.get("SIZE_KEYS", 100_000 if quick else 20_000_000))
    memory_mib = int(os.environ.get("SIZE_MEMORY_MIB", 2048))
    contents = [objects(gb / 10), objects(gb)] if gb else []
    contents += [small_keys(keys // 10), small_keys(keys)] if keys else []
    trials = []
    try:
        for content in contents:
            with servers.place(directory / "size") as place, memory_limit.wrapper(memory_mib) as wrapper:
                trials.append(Trial(content, place, wrapper))
                trials[-1].run()
    finally:
        # What has been measured is worth keeping, because a failure may come after many minutes.
        print(f"\nTime, and peak RSS of the largest process; each has {memory_limit.described(memory_mib)}:")
        report.head("step", *(trial.content.label for trial in trials))
        for label in trials[0].figures if trials else ():
            report.row(label, *(trial.figures.get(label, "–") for trial in trials))
