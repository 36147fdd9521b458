"""A release of the chart on the node: what an operator does to it, and the checks that follow each step."""

import base64
import contextlib
import json
import re
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from framework.commands import Failed
from framework.waiting import until

from kubernetes.chart.stage import merged
from kubernetes.pod.harness import installers
from kubernetes.pod.harness.etcdctl import CLIENT_PORT, etcdctl
from kubernetes.pod.harness.load import Load
from kubernetes.pod.harness.namespace import Namespace
from kubernetes.pod.harness.pods import Pod
from kubernetes.pod.harness.table import Step
from kubernetes.pod.node import volumes
from kubernetes.pod.node.images import CHART
from kubernetes.pod.node.network import with_port

# With the chart's own request, a node with two processors would schedule only seven pods.
SMALL = {"persistence": {"size": "1Gi"}, "core": {"resources": {"requests": {"cpu": "25m"}}}}
# Most scenarios also call the store with clients that cannot log in. test_defaults.py uses the chart's own default.
OPEN = {"auth": {"enabled": False}}
STRICT = {"rollout": {"order": "strict"}}
# Three pods that each wait for minReadySeconds, on a busy machine.
SETTLE_SECONDS = 360


class Release:
    def __init__(self, namespace: Namespace, name: str, is_rendered: bool = False) -> None:
        self.namespace, self.api, self.name, self.is_rendered = namespace, namespace.api, name, is_rendered
        self.stateful_set = name if "metastore" in name else f"{name}-metastore"
        self.directory = namespace.directory / name
        self.directory.mkdir()
        self.values = self.earlier_values = SMALL | OPEN
        self.replicas = 0
        self.writes_per_second = 200
        self.load: Load | None = None
        self.cluster_id: int | None = None
        self.others: list[Release] = []

    def another(self, name: str) -> Release:
        """A second release in the namespace."""
        self.others.append(Release(self.namespace, name))
        return self.others[-1]

    def kubectl(self, *words: object) -> str:
        return self.namespace.run("kubectl", *words)

    def helm(self, *words: object) -> str:
        return self.namespace.run("helm", *words)

    def values_file(self, values: dict) -> Path:
        """With these values on top of the earlier ones."""
        file = self.directory / "values.json"
        file.write_text(json.dumps(merged(self.values, values)))
        return file

    def apply(self, values: dict, chart: Path = CHART) -> None:
        """Installs or upgrades."""
        installer = installers.synchronize if self.is_rendered else installers.upgrade
        installer(self.namespace, self.name, chart, self.values_file(values))
        self.earlier_values, self.values = self.values, merged(self.values, values)
        self.replicas = self.values.get("replicaCount", 1)

    def refusal(self, values: dict) -> str:
        """Why Helm refuses these values."""
        try:
            self.apply(values)
        except Failed as refused:
            return str(refused).partition(": ")[2]
        raise AssertionError(f"Helm has accepted {values}")

    def roll_back(self) -> None:
        self.values = self.earlier_values
        if self.is_rendered:
            self.apply({})
        else:
            self.helm("rollback", self.name)

    def install(self, replicas: int = 3, values: dict | None = None, chart: Path = CHART) -> None:
        self.apply({"replicaCount": replicas, **(values or {})}, chart)
        self.settle()
        self.start_load()

    def test(self) -> None:
        """`helm test`. It is repeated, because a busy machine may exceed the timeouts of its etcdctl."""
        until(lambda: "passed: " in self.helm("test", self.name, "--timeout=150s", "--logs"), "`helm test` passes")

    def start_load(self) -> None:
        flags = [f"--rate={self.writes_per_second}", f"--address={with_port(self.service_address(), CLIENT_PORT)}"]
        flags.append(f"--host={self.stateful_set}.{self.namespace.name}.svc")
        if self.has_tls:
            flags.append(f"--cacert={self.secret_file('-client-tls', 'ca.crt')}")
        if password := self.root_password():
            (self.directory / "password").write_text(password)
            flags.append(f"--password-file={self.directory / 'password'}")
        self.load = Load(f"{self.name}/", flags)
        self.writes_go_on()

    def scale(self, replicas: int) -> None:
        self.kubectl("scale", "statefulset", self.stateful_set, f"--replicas={replicas}")
        self.replicas = replicas

    def delete(self, *ordinals: int, force: bool = False) -> None:
        """Returns when the containers have ended."""
        pods = [self.pod(it) for it in ordinals]
        flags = ["--force", "--grace-period=0"] if force else []
        self.kubectl("delete", "pod", "--wait=false", *flags, *(it.name for it in pods))
        until(lambda: all(it.has_ended for it in pods), "the pods have ended")

    def wipe(self, *ordinals: int, force: bool = True) -> None:
        """Deletes the pods and their claims."""
        self.kubectl("delete", "pvc", "--wait=false", *(f"data-{self.pod_name(it)}" for it in ordinals))
        self.delete(*ordinals, force=force)

    def pod_name(self, ordinal: int) -> str:
        return f"{self.stateful_set}-{ordinal}"

    def history(self) -> list[Pod]:
        """Every pod that the StatefulSet has had, the oldest first."""
        return [it for it in self.namespace.pods.every() if re.fullmatch(rf"{self.stateful_set}-\d+", it.name)]

    def pods(self) -> dict[int, Pod]:
        return {int(it.name.rpartition("-")[2]): it for it in self.history() if not it.is_gone}

    def pod(self, ordinal: int = 0) -> Pod:
        pod = self.pods().get(ordinal)
        assert pod, f"pod {ordinal} does not exist"
        return pod

    def disk(self, ordinal: int = 0) -> Path:
        claim = self.api.get(f"{self.namespace.path}/persistentvolumeclaims/data-{self.pod_name(ordinal)}")
        return volumes.directory(claim)

    def service_address(self) -> str:
        return self.api.get(f"{self.namespace.path}/services/{self.stateful_set}")["spec"]["clusterIP"]

    def endpoints(self) -> list[str]:
        """The ready addresses of the client Service."""
        path = f"/apis/discovery.k8s.io/v1/namespaces/{self.namespace.name}/endpointslices"
        slices = self.api.get(path, labelSelector=f"kubernetes.io/service-name={self.stateful_set}")["items"]
        return [end["addresses"][0] for it in slices for end in it["endpoints"] or [] if end["conditions"]["ready"]]

    @property
    def has_tls(self) -> bool:
        """On the client port."""
        return self.values.get("auth", {}).get("enabled", False)

    def secret(self, suffix: str) -> dict[str, bytes]:
        """The data of the Secret whose name is that of the StatefulSet with this suffix."""
        stored = self.api.get(f"{self.namespace.path}/secrets/{self.stateful_set}{suffix}")
        return {key: base64.b64decode(text) for key, text in stored["data"].items()}

    def secret_file(self, suffix: str, key: str) -> Path:
        file = self.directory / f"secret{suffix}-{key}"
        file.write_bytes(self.secret(suffix)[key])
        return file

    def root_password(self) -> str | None:
        """The password that the StatefulSet mounts."""
        stored = self.api.get(f"/apis/apps/v1/namespaces/{self.namespace.name}/statefulsets/{self.stateful_set}")
        for volume in stored["spec"]["template"]["spec"]["volumes"]:
            if volume["name"] == "root":
                secret = self.api.get(f"{self.namespace.path}/secrets/{volume['secret']['secretName']}")
                return base64.b64decode(secret["data"]["etcd-root-password"]).decode()
        return None

    def access(self, ordinal: int) -> dict[str, str]:
        """The variables of etcdctl for root. It uses the pod's address, which is in no certificate."""
        variables = {}
        if password := self.root_password():
            variables["ETCDCTL_USER"] = f"root:{password}"
        if self.has_tls:
            variables["ETCDCTL_ENDPOINTS"] = f"https://{with_port(self.pod(ordinal).address, CLIENT_PORT)}"
            variables["ETCDCTL_INSECURE_SKIP_TLS_VERIFY"] = "true"
        if self.values.get("auth", {}).get("client", {}).get("enableAuthentication"):
            variables["ETCDCTL_CERT"] = str(self.secret_file("-root-tls", "tls.crt"))
            variables["ETCDCTL_KEY"] = str(self.secret_file("-root-tls", "tls.key"))
        return variables

    def etcdctl(self, ordinal: int, *words: str) -> str:
        return etcdctl(self.pod(ordinal).address, *words, variables=self.access(ordinal))

    def ask(self, ordinal: int, *words: str) -> dict:
        """etcdctl's answer in JSON. The call is repeated until it succeeds."""
        return until(lambda: json.loads(self.etcdctl(ordinal, *words, "--write-out=json")), f"{words} succeeds")

    def members(self, ordinal: int = 0) -> dict[str, int]:
        """The id of each member by its name."""
        return {it.get("name", ""): it["ID"] for it in self.ask(ordinal, "member", "list")["members"]}

    def metric(self, ordinal: int, name: str, port: int = CLIENT_PORT) -> float:
        url = f"http://{with_port(self.pod(ordinal).address, port)}/metrics"
        with urllib.request.urlopen(url, timeout=15) as response:
            found = re.search(rf"^{name} (\S+)$", response.read().decode(), re.MULTILINE)
        assert found, f"pod {ordinal} has no metric {name}"
        return float(found[1])

    def leader(self, but: int | None = None) -> int:
        def leads(ordinal: int) -> bool:
            status = json.loads(self.etcdctl(ordinal, "endpoint", "status", "--write-out=json"))[0]["Status"]
            return status.get("leader") == status["header"]["member_id"]

        return until(lambda: [it for it in self.pods() if it != but and leads(it)], "a member leads")[0]

    def move_leader(self, ordinal: int) -> None:
        member = f"{self.members()[self.pod_name(ordinal)]:x}"
        until(lambda: self.etcdctl(self.leader(), "move-leader", member), f"pod {ordinal} leads")

    def workloads(self, kind: str) -> list[dict]:
        """The release's `statefulsets` or `deployments`, once their controller has seen their last change."""
        path = f"/apis/apps/v1/namespaces/{self.namespace.name}/{kind}"
        found = self.api.get(path, labelSelector=f"app.kubernetes.io/instance={self.name}")["items"]
        for it in found:
            assert it["status"].get("observedGeneration") == it["metadata"]["generation"], "the controller is behind"
        return found

    def current(self) -> dict[int, Pod]:
        """The pods that have the current template."""
        revisions = [it["status"]["updateRevision"] for it in self.workloads("statefulsets")]
        return {ordinal: it for ordinal, it in self.pods().items() if it.revision in revisions}

    @property
    def is_strict(self) -> bool:
        """Whether the rollout controller also replaces the ready pods."""
        stored = self.api.get(f"/apis/apps/v1/namespaces/{self.namespace.name}/statefulsets/{self.stateful_set}")
        return stored["spec"]["updateStrategy"]["type"] == "OnDelete"

    def rollout_status(self, seconds: int = SETTLE_SECONDS) -> None:
        """The command of NOTES.txt."""
        name = f"deployment/{self.stateful_set}-rollout" if self.is_strict else f"statefulset/{self.stateful_set}"
        self.kubectl("rollout", "status", name, f"--timeout={seconds}s")
        self.assert_rolled_out()

    def assert_rolled_out(self) -> None:
        """Does not wait, so it shows that a command has not returned too early."""
        (stored,) = self.workloads("statefulsets")
        counts = [stored["status"].get(it) for it in ("replicas", "updatedReplicas", "readyReplicas")]
        assert counts == [self.replicas] * 3, f"the rollout is not complete: {stored['status']}"

    def reports_completion(self) -> bool:
        """Whether the Deployment of the rollout controller, if there is one, is ready. `helm --wait` waits for that."""
        counts = ("replicas", "updatedReplicas", "readyReplicas")
        return all(it["status"].get(count) == 1 for it in self.workloads("deployments") for count in counts)

    def is_settled(self) -> bool:
        """The wanted pods, and no others, are current and ready, and they are the voters of the first cluster."""
        pods = self.pods()
        states = {ordinal: "ready" if it.is_ready else "not ready" for ordinal, it in sorted(pods.items())}
        assert states == dict.fromkeys(range(self.replicas), "ready"), f"the pods are {states}"
        assert self.current() == pods, f"only the pods {sorted(self.current())} are current"
        assert sorted(self.endpoints()) == sorted(it.address for it in pods.values()), "the Service is behind"
        assert not pods or self.reports_completion(), "the rollout controller is not ready"
        for ordinal in pods:
            listed = json.loads(self.etcdctl(ordinal, "member", "list", "--write-out=json"))
            names = [it.get("name", "") + (" (learner)" if it.get("isLearner") else "") for it in listed["members"]]
            assert sorted(names) == sorted(it.name for it in pods.values()), f"pod {ordinal} has the members {names}"
            self.cluster_id = self.cluster_id or listed["header"]["cluster_id"]
            assert listed["header"]["cluster_id"] == self.cluster_id, f"pod {ordinal} is in another cluster"
        return True

    def settle(self) -> None:
        until(self.is_settled, f"{self.name} has {self.replicas} ready members", SETTLE_SECONDS)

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
        startups = [it for pod in self.history() for it in list(pod.startups.values())]
        step.startup_seconds = max((seconds for at, seconds in startups if at > step.begun), default=None)
        step.sidecar_mib = max(it["sidecar"].peak_mib() for it in self.pods().values())
        self.namespace.steps.append(step)

    def stored_writes(self, ordinal: int, load: Load) -> set[str]:
        """The keys of the load that the pod has with their values."""
        stored = self.ask(ordinal, "get", "--prefix", load.prefix).get("kvs", [])
        return {base64.b64decode(it["key"]).decode() for it in stored if it["key"] == it["value"]}

    def verify(self) -> int:
        """Ends the load, checks that each member has every acknowledged write, and returns their number."""
        self.load.stop()
        self.settle()
        acknowledged = self.load.acknowledged()
        for ordinal in self.pods():
            lost = acknowledged - self.stored_writes(ordinal, self.load)
            assert not lost, f"pod {ordinal} lacks {len(lost)} acknowledged writes, the first {min(lost)}"
        return len(acknowledged)
