"""A release of the chart in the cluster: what an operator does to it, and the checks that follow each step."""

import base64
import contextlib
import json
import re
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from cluster.agent import Agent
from cluster.control_plane import ControlPlane
from kubelet.client import etcdctl
from kubelet.pod import Pod
from replicas.load import Load
from stage import SMALL, merged
from values_yaml import CHART

# A rollout of three pods takes a minute, and a restart may wait for kubelet's back-off.
TIMEOUT_SECONDS = 180

T = TypeVar("T")


def until(holds: Callable[[], T], what: str, seconds: float = TIMEOUT_SECONDS) -> T:
    """Waits until `holds` returns a true value. A failed assertion or call counts as a false one."""
    deadline = time.monotonic() + seconds
    while True:
        reason = ""
        try:
            if found := holds():
                return found
        except (AssertionError, OSError, RuntimeError) as error:
            reason = f": {error}"
        assert time.monotonic() < deadline, f"waited {seconds} s until {what}{reason}"
        time.sleep(0.5)


@dataclass
class Step:
    """A row of the table."""

    title: str
    begun: float = field(default_factory=time.time)
    ready_seconds: float = 0
    pause_seconds: float | None = None
    errors: Counter[str] = field(default_factory=Counter)
    sidecar_mib: float = 0


class Release:
    def __init__(self, plane: ControlPlane, agent: Agent, namespace: str, name: str, steps: list[Step]) -> None:
        self.plane, self.agent, self.namespace, self.name, self.steps = plane, agent, namespace, name, steps
        self.stateful_set = f"{name}-metastore"
        self.directory = plane.directory / namespace / name
        self.directory.mkdir(parents=True)
        self.values = SMALL
        self.replicas = 0
        self.writes_per_second = 200
        self.load: Load | None = None
        self.cluster_id: int | None = None
        self.others: list[Release] = []

    def another(self, name: str) -> "Release":
        """A second release in the namespace."""
        self.others.append(Release(self.plane, self.agent, self.namespace, name, self.steps))
        return self.others[-1]

    def kubectl(self, *words: object) -> str:
        return self.plane.kubectl(f"--namespace={self.namespace}", *words)

    def helm(self, *words: object) -> str:
        return self.plane.client("helm4", f"--namespace={self.namespace}", *words)

    def apply(self, values: dict, chart: Path = CHART) -> None:
        """Installs or upgrades, with these values on top of the earlier ones."""
        self.values = merged(self.values, values)
        file = self.directory / "values.json"
        file.write_text(json.dumps(self.values))
        # The schemas cost seconds of CPU, and cluster/stories.py has the server validate the chart.
        self.helm("upgrade", "--install", self.name, chart, f"--values={file}", "--disable-openapi-validation")
        self.replicas = self.values.get("replicaCount", 1)

    def install(self, replicas: int = 3, values: dict | None = None, chart: Path = CHART) -> None:
        self.apply({"replicaCount": replicas, **(values or {})}, chart)
        self.settle()
        self.start_load()

    def start_load(self) -> None:
        flags = [f"--rate={self.writes_per_second}"]
        if self.is_secure:
            flags += [
                f"--cacert={self.secret_file('-client-tls', 'ca.crt')}",
                f"--password-file={self.password_file()}",
            ]
        self.load = Load(self.directory, f"{self.name}/", self.endpoints, flags)
        self.writes_go_on()

    def scale(self, replicas: int) -> None:
        self.kubectl("scale", "statefulset", self.stateful_set, f"--replicas={replicas}")
        self.replicas = replicas

    def delete(self, *ordinals: int, force: bool = False) -> None:
        """Returns when the containers have ended."""
        pods = [self.pod(it) for it in ordinals]
        flags = ["--force", "--grace-period=0"] if force else []
        self.kubectl("delete", "pod", "--wait=false", *flags, *(it.name for it in pods))
        until(lambda: all(it.find("pod", "gone") for it in pods), "the pods have ended")

    def wipe(self, *ordinals: int) -> None:
        """The pods and their volumes are lost without warning."""
        self.kubectl("delete", "pvc", "--wait=false", *(f"data-{self.pod_name(it)}" for it in ordinals))
        self.delete(*ordinals, force=True)

    @contextlib.contextmanager
    def down(self, ordinal: int) -> Iterator[None]:
        """The pod is deleted, and its successor stays Pending."""
        key = (self.namespace, self.pod_name(ordinal))
        self.agent.held.add(key)
        self.delete(ordinal)
        yield
        self.agent.held.remove(key)

    def pod_name(self, ordinal: int) -> str:
        return f"{self.stateful_set}-{ordinal}"

    def pods(self) -> dict[int, Pod]:
        """Those on the node, by ordinal. Of two with the same name, the newer."""
        running = [it.pod for it in list(self.agent.running.values())]
        here = [it for it in running if it.setting.metadata["namespace"] == self.namespace]
        return {int(it.name.rpartition("-")[2]): it for it in here if re.fullmatch(self.pod_name(r"\d+"), it.name)}

    def pod(self, ordinal: int) -> Pod:
        pod = self.pods().get(ordinal)
        assert pod, f"pod {ordinal} does not run"
        return pod

    def disk(self, ordinal: int) -> Path:
        return self.agent.disk(self.namespace, f"data-{self.pod_name(ordinal)}")

    def endpoints(self) -> list[str]:
        return self.agent.node.dns.zone.get(f"{self.stateful_set}.{self.namespace}.svc.cluster.local", [])

    @property
    def is_secure(self) -> bool:
        return self.values.get("auth", {}).get("enabled", False)

    def secret(self, suffix: str) -> dict[str, bytes]:
        """The data of the Secret whose name is that of the StatefulSet with this suffix."""
        stored = self.plane.api.get(f"/api/v1/namespaces/{self.namespace}/secrets/{self.stateful_set}{suffix}")
        return {key: base64.b64decode(text) for key, text in stored["data"].items()}

    def secret_file(self, suffix: str, key: str) -> Path:
        file = self.directory / f"secret{suffix}-{key}"
        file.write_bytes(self.secret(suffix)[key])
        return file

    def password_file(self) -> Path:
        return self.secret_file("", "etcd-root-password")

    def access(self, ordinal: int) -> dict[str, str]:
        """The variables of etcdctl for root. It uses the pod's address, which is in no certificate."""
        if not self.is_secure:
            return {}
        return {
            "ETCDCTL_ENDPOINTS": f"https://{self.pod(ordinal).address}:2379",
            "ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "true",
            "ETCDCTL_DIAL_TIMEOUT": "10s",
            "ETCDCTL_USER": f"root:{self.password_file().read_text()}",
        }

    def etcdctl(self, ordinal: int, *words: str) -> dict:
        address = self.pod(ordinal).address
        return json.loads(etcdctl(address, *words, "--write-out=json", variables=self.access(ordinal)))

    def members(self, ordinal: int = 0) -> dict[str, int]:
        """The id of each member by its name."""
        return {it.get("name", ""): it["ID"] for it in self.etcdctl(ordinal, "member", "list")["members"]}

    def metric(self, ordinal: int, name: str, port: int = 2379) -> float:
        with urllib.request.urlopen(f"http://{self.pod(ordinal).address}:{port}/metrics", timeout=5) as response:
            found = re.search(rf"^{name} (\S+)$", response.read().decode(), re.MULTILINE)
        assert found, f"pod {ordinal} has no metric {name}"
        return float(found[1])

    def leader(self, but: int | None = None) -> int:
        def leaders() -> list[int]:
            return [it for it in self.pods() if it != but and self.metric(it, "etcd_server_is_leader")]

        return until(leaders, "a member leads")[0]

    def is_settled(self) -> bool:
        """The wanted pods, and no others, are current and ready, and they are the voters of the first cluster."""
        pods = self.pods()
        states = {ordinal: "ready" if it.is_endpoint else "not ready" for ordinal, it in sorted(pods.items())}
        assert states == dict.fromkeys(range(self.replicas), "ready"), f"the pods are {states}"
        assert sorted(self.endpoints()) == sorted(it.address for it in pods.values()), "the Service is behind"
        stored = self.plane.api.get(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/{self.stateful_set}")
        status = stored["status"]
        assert status.get("observedGeneration") == stored["metadata"]["generation"], "the controller is behind"
        revisions = {it.setting.metadata["labels"]["controller-revision-hash"] for it in pods.values()}
        assert revisions <= {status["updateRevision"]}, "the rollout is not complete"
        for ordinal in pods:
            listed = self.etcdctl(ordinal, "member", "list")
            names = [it.get("name", "") + (" (learner)" if it.get("isLearner") else "") for it in listed["members"]]
            assert sorted(names) == sorted(it.name for it in pods.values()), f"pod {ordinal} has the members {names}"
            self.cluster_id = self.cluster_id or listed["header"]["cluster_id"]
            assert listed["header"]["cluster_id"] == self.cluster_id, f"pod {ordinal} is in another cluster"
        return True

    def settle(self) -> None:
        until(self.is_settled, f"{self.name} has {self.replicas} ready members")

    def writes_go_on(self) -> None:
        now = time.time()
        until(lambda: min(self.load.last_acknowledged) > now, "each client has a write acknowledged")

    @contextlib.contextmanager
    def step(self, title: str) -> Iterator[None]:
        """After the block, waits until the release has settled, and adds a row to the table."""
        step = Step(title)
        yield
        self.settle()
        step.ready_seconds = time.time() - step.begun
        if self.load:
            self.writes_go_on()
            step.pause_seconds = self.load.longest_pause(step.begun, time.time())
            step.errors = self.load.errors(step.begun, time.time())
        step.sidecar_mib = max(peak_mib(it["sidecar"].process.pid) for it in self.pods().values())
        self.steps.append(step)

    def verify(self) -> int:
        """Ends the load, checks that each member has every acknowledged write, and returns their number."""
        self.load.stop()
        self.settle()
        acknowledged = self.load.acknowledged()
        for ordinal, pod in self.pods().items():
            words = ["get", "--prefix", self.load.prefix, "--print-value-only"]
            values = etcdctl(pod.address, *words, variables=self.access(ordinal))
            lost = acknowledged - set(values.split())
            assert not lost, f"pod {ordinal} lacks {len(lost)} acknowledged writes, the first {min(lost)}"
        return len(acknowledged)


def peak_mib(pid: int) -> float:
    """The most resident memory that the process has had."""
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) / 1024
