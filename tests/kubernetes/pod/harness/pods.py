"""The pods of a namespace: what kubelet has reported about them so far, and their processes and logs on the node."""

import contextlib
import os
import re
import threading
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from framework import cgroups
from framework.waiting import NOT_YET

from kubernetes.apiserver.api import Api
from kubernetes.pod.node import paths

TASKS = Path("/run/containerd/io.containerd.runtime.v2.task/k8s.io")
# kubelet deletes the logs of old containers, so they get a second link here.
KEPT_LOGS = paths.LOGS / "kept"


@dataclass
class Run:
    """One start of a container. All times are Unix times; that of the end has whole seconds."""

    task: Path
    started: float
    exit_code: int | None = None
    ended: float | None = None


class Container:
    def __init__(self, spec: dict) -> None:
        self.spec = spec
        self.status: dict = {}
        self.runs: dict[str, Run] = {}

    def update(self, status: dict) -> None:
        self.status = status
        for state in (status.get("lastState", {}), status["state"]):
            found = state.get("running") or state.get("terminated") or {}
            if not found.get("startedAt"):
                continue
            name = found.get("containerID", status.get("containerID", "")).rpartition("/")[2]
            if name not in self.runs:
                run = Run(TASKS / name, _seconds(found["startedAt"]))
                with contextlib.suppress(OSError):
                    run.started = (run.task / "init.pid").stat().st_mtime
                self.runs = self.runs | {name: run}
            if "exitCode" in found:
                self.runs[name].exit_code, self.runs[name].ended = found["exitCode"], _seconds(found["finishedAt"])

    @property
    def starts(self) -> int:
        return len(self.runs)

    @property
    def exits(self) -> list[int]:
        return [it.exit_code for it in self.runs.values() if it.exit_code is not None]

    @property
    def last(self) -> Run:
        assert self.runs, f"{self.spec['name']} has not started"
        return list(self.runs.values())[-1]

    @property
    def waits_for(self) -> str:
        """kubelet's reason, such as ImagePullBackOff."""
        return self.status.get("state", {}).get("waiting", {}).get("reason", "")

    @property
    def pid(self) -> int:
        return int((self.last.task / "init.pid").read_text())

    @property
    def has_process(self) -> bool:
        return any(it.task.exists() for it in self.runs.values())

    def signal(self, number: int) -> None:
        os.kill(self.pid, number)

    def proc(self, name: str) -> str:
        """A file of the process in /proc."""
        return Path(f"/proc/{self.pid}/{name}").read_text()

    def variables(self) -> dict[str, str]:
        return dict(it.split("=", 1) for it in self.proc("environ").split("\0") if it)

    def memory(self, in_version_1: str, in_version_2: str) -> str:
        """A file of the process' memory cgroup."""
        groups = dict(it.split(":", 2)[1:] for it in self.proc("cgroup").splitlines())
        if cgroups.is_unified():
            return Path(f"{cgroups.MOUNT}{groups['']}", in_version_2).read_text()
        return Path(f"{cgroups.MOUNT}/memory{groups['memory']}", in_version_1).read_text()

    def peak_mib(self) -> float:
        """The most resident memory that the process has had."""
        return int(re.findall(r"VmHWM:\s+(\d+)", self.proc("status"))[0]) / 1024


class Pod:
    """One pod object. Its successor with the same name is another one."""

    def __init__(self, stored: dict) -> None:
        self.stored, self.spec, self.name = stored, stored["spec"], stored["metadata"]["name"]
        specs = [*self.spec.get("initContainers", []), *self.spec["containers"]]
        self.containers = {it["name"]: Container(it) for it in specs}
        self.created = time.time()
        self.deleted: float | None = None
        self.is_gone = False
        self.readiness: list[tuple[float, bool]] = []
        # When the pod became ready for the first time after a start of core, and how many seconds after that start.
        self.startups: dict[Path, tuple[float, float]] = {}
        self.events: list[tuple[float, str]] = []

    def __getitem__(self, name: str) -> Container:
        return self.containers[name]

    def update(self, stored: dict, is_gone: bool = False) -> None:
        now, status = time.time(), stored["status"]
        self._keep_logs()
        for it in [*status.get("initContainerStatuses", []), *status.get("containerStatuses", [])]:
            self[it["name"]].update(it)
        if not self.deleted and (is_gone or "deletionTimestamp" in stored["metadata"]):
            self.deleted = now
        self.stored, self.is_gone = stored, is_gone
        conditions = {it["type"]: it["status"] for it in status.get("conditions", [])}
        is_ready = conditions.get("Ready") == "True" and not self.deleted
        if is_ready and (core := self.containers.get("core")) and core.runs:
            self.startups.setdefault(core.last.task, (now, now - core.last.started))
        if is_ready != self.is_ready:
            self.readiness.append((now, is_ready))
        if not self.events or self.events[-1][1] != self._state():
            self.events.append((now, self._state()))

    def _state(self) -> str:
        state = "gone" if self.is_gone else "deleted" if self.deleted else "ready" if self.is_ready else "not ready"
        parts = [f"{name}: {it.starts} starts, exits {it.exits} {it.waits_for}" for name, it in self.containers.items()]
        return "; ".join([" ".join([state, *self.addresses]), *map(str.strip, parts)])

    @property
    def is_ready(self) -> bool:
        """A pod that is being deleted is not."""
        return self.was_ready(float("inf"))

    def was_ready(self, moment: float) -> bool:
        return [False, *(is_ready for at, is_ready in self.readiness if at <= moment)][-1]

    def ran(self, moment: float) -> bool:
        """Whether core was running. The time of its end has whole seconds."""
        return any(it.started <= moment < (it.ended or float("inf")) for it in self["core"].runs.values())

    @property
    def has_ended(self) -> bool:
        return self.is_gone and not any(it.has_process for it in self.containers.values())

    @property
    def addresses(self) -> list[str]:
        return [it["ip"] for it in self.stored["status"].get("podIPs", [])]

    @property
    def address(self) -> str:
        assert self.addresses, f"{self.name} has no address"
        return self.addresses[0]

    @property
    def revision(self) -> str:
        return self.stored["metadata"]["labels"]["controller-revision-hash"]

    def _keep_logs(self) -> Path:
        name = "_".join(self.stored["metadata"][it] for it in ("namespace", "name", "uid"))
        (KEPT_LOGS / name).mkdir(parents=True, exist_ok=True)
        with contextlib.suppress(FileNotFoundError):
            for log in (paths.LOGS / "pods" / name).glob("*/*.log"):
                with contextlib.suppress(FileExistsError):
                    os.link(log, KEPT_LOGS / name / f"{log.parent.name}.{log.stem}")
        return KEPT_LOGS / name

    def logs(self, container: str) -> str:
        """Of all of its starts."""
        files = sorted(self._keep_logs().glob(f"{container}.*"), key=lambda it: int(it.suffix[1:]))
        text = "".join(it.read_text(errors="replace") for it in files)
        return re.sub(r"^\S+ std\w+ \w ", "", text, flags=re.MULTILINE)

    def report(self, lines: int = 0) -> str:
        """Its events, and the last lines of its logs; 0: all lines."""
        parts = [f"--- {self.name}", *(f"{clock(at)} {state}" for at, state in self.events)]
        for name in self.containers:
            parts += [f"--- {self.name} {name}", *self.logs(name).splitlines()[-lines:]]
        return "\n".join(parts) + "\n"


class Pods(threading.Thread):
    """Watches a namespace."""

    def __init__(self, api: Api, namespace: str) -> None:
        super().__init__(daemon=True)
        self.api, self.path, self.is_done = api, f"/api/v1/namespaces/{namespace}/pods", False
        self.by_uid: dict[str, Pod] = {}
        self.start()

    def every(self) -> list[Pod]:
        """Also those that are gone, the oldest first."""
        return list(self.by_uid.values())

    def run(self) -> None:
        while not self.is_done:
            try:
                listed = self.api.get(self.path)
                there = {it["metadata"]["uid"] for it in listed["items"]}
                for uid in self.by_uid.keys() - there:
                    self._note(self.by_uid[uid].stored, is_gone=True)
                for stored in listed["items"]:
                    self._note(stored)
                for kind, stored in self.api.watch(self.path, listed["metadata"]["resourceVersion"], 3600):
                    self._note(stored, is_gone=kind == "DELETED")
            except NOT_YET:
                time.sleep(0.2)

    def _note(self, stored: dict, is_gone: bool = False) -> None:
        pod = self.by_uid.get(stored["metadata"]["uid"]) or Pod(stored)
        pod.update(stored, is_gone)
        self.by_uid[stored["metadata"]["uid"]] = pod


def clock(moment: float) -> str:
    return datetime.fromtimestamp(moment, UTC).strftime("%H:%M:%S.%f")[:-4]


def _seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()
