"""A Kubernetes API server stores its objects in the chart's pod, on the node of tests/kubernetes/pod/node.

The tests run in order on one cluster. `test_asked_of_the_store` requires the calls of the tests before it.
"""

import concurrent.futures
import http.client
import itertools
import re
import signal
import subprocess
import threading
import time
import urllib.request

import pytest
import yaml
from framework import tools
from framework.pages import Page

from kubernetes.apiserver import workloads
from kubernetes.apiserver.api import Refused, names
from kubernetes.apiserver.control_plane import COMPACTION_SECONDS, ControlPlane
from kubernetes.apiserver.running import kubernetes_programs
from kubernetes.apiserver.traced_plane import TracedPlane
from kubernetes.apiserver.workloads import PAGE, Cluster, config_map, refusal, renewed, served, until
from kubernetes.chart.helm import HELMS, VALUE_SETS, release, rendered, value_set
from kubernetes.pod.harness.namespace import RESTRICTED, Namespace
from kubernetes.pod.harness.release import Release
from kubernetes.pod.node.network import stacks

LIMITED = 5000


def build_tools() -> None:
    kubernetes_programs()
    tools.built("collector")


pytestmark = [pytest.mark.extended, pytest.mark.node(alone=True, prepare=build_tools)]


@pytest.fixture(scope="module")
def at() -> Cluster:
    """Its API server is a second one beside the node's own. It ends with the node."""
    store = Release(Namespace("apiserver"), "etcd")
    values = Page("operations/chart-security.md").block("Connect a Kubernetes API server", "yaml")
    store.values = {"persistence": {"size": "4Gi"}} | yaml.safe_load(values)
    store.apply({})
    store.settle()
    host = f"{store.pod_name(0)}.{store.stateful_set}-headless.apiserver.svc.cluster.local"
    files = {"etcd-cafile": "ca.crt", "etcd-certfile": "tls.crt", "etcd-keyfile": "tls.key"}
    plane = ControlPlane(store.directory, kubernetes_programs(), f"https://{host}:2379")
    plane.store_access = {flag: store.secret_file("-root-tls", key) for flag, key in files.items()}
    cluster = Cluster(store, plane, plane.start())
    # The other tests require a cluster that has started, also if `test_boot` is not selected.
    workloads.boot(cluster)
    return cluster


def test_boot(at: Cluster) -> None:
    print(workloads.boot(at))


def test_objects(at: Cluster) -> None:
    print(workloads.objects(at))


def test_custom_resources(at: Cluster) -> None:
    print(workloads.custom_resources(at))


def test_leases(at: Cluster) -> None:
    print(workloads.leases(at))


def test_limits(at: Cluster) -> None:
    """Limits: 20 writers under 200 writes a second get no error, and the controller manager keeps its lease."""
    path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
    maps, held = f"{at.namespace('limits')}/configmaps", at.api.get(path)["spec"]
    pod = at.store.pod()
    at.store.apply({"rateLimits": [{"class": "write", "qps": 200}]})
    until(lambda: "settings were reloaded" in pod.logs("core"), 60, "core has not taken the limit over")
    assert not pod.deleted, "a changed limit has replaced the pod"
    since = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(20) as writers:
        list(writers.map(lambda number: at.api.post(maps, config_map(f"limited-{number}", a="1")), range(LIMITED)))
    took = time.monotonic() - since
    # The first 400 writes are the burst.
    assert took >= (LIMITED - 400) / 200 * 0.9, f"{LIMITED} objects in {took:.1f} s: no limit was in force"
    spec = at.api.get(path)["spec"]
    assert (spec["holderIdentity"], spec["leaseTransitions"]) == (held["holderIdentity"], held["leaseTransitions"]), spec
    at.store.apply({"rateLimits": []})
    print(f"{LIMITED} objects in {took:.0f} s, none refused; the lease has its holder")


def test_traces(at: Cluster) -> None:
    """Traces: one that begins in the API server goes on in the store."""
    maps = f"{at.namespace('traces')}/configmaps"
    plane = TracedPlane(at.plane, tools.built("collector"), stacks()[0].node)
    at.store.apply({"tracing": {"enabled": "true", "endpoint": plane.endpoint}})
    try:
        plane.start()
        number = itertools.count()

        def way() -> list[str]:
            plane.api.post(maps, config_map(f"traced-{next(number)}", a="1"))
            return plane.way("/configmaps", "apply")

        print(" → ".join(until(way, 60, "no trace of a write has the store's part")))
    finally:
        plane.close()
        at.store.apply({"tracing": {"enabled": ""}})


def test_watches(at: Cluster) -> None:
    print(workloads.watches(at))


def test_pages(at: Cluster) -> None:
    print(workloads.pages(at))


def test_events_expire(at: Cluster) -> None:
    print(workloads.events_expire(at))


def test_compaction(at: Cluster) -> None:
    """The API server compacts; an old revision is refused, as Kubernetes expects it."""
    maps = f"{at.namespace('compaction')}/configmaps"
    old = at.api.post(maps, config_map("one"))["metadata"]["resourceVersion"]
    # Two rounds: the second compacts to what the first saw.
    until(lambda: compacted(at) >= int(old), 4 * COMPACTION_SECONDS, "not compacted")
    exact = {"resourceVersion": old, "resourceVersionMatch": "Exact", "limit": 1}
    # The API server answers from its own snapshots until it hears of the compaction.
    expired = until(lambda: expiry(at, maps, exact), 4 * COMPACTION_SECONDS, "an old revision is still listed")
    assert expired.reason == "Expired", expired
    assert "one" in names(at.api.get(maps))
    print(f"revision {old} is gone: 410 Expired; the newest is read as before")


def expiry(at: Cluster, path: str, query: dict) -> Refused | None:
    try:
        at.api.get(path, **query)
        return None
    except Refused as refused:
        assert refused.code == 410, refused
        return refused


def compacted(at: Cluster) -> int:
    """The store's compacted revision, by its own metric."""
    return next(int(number) for name, _, number in samples(at) if name == "etcd_debugging_mvcc_compact_revision")


def samples(at: Cluster) -> list[tuple[str, dict[str, str], float]]:
    """The store's metrics: name, labels, number."""
    with urllib.request.urlopen(f"http://{at.store.pod().address}:2381/metrics", timeout=5) as answer:
        lines = [line for line in answer.read().decode().splitlines() if line and not line.startswith("#")]
    parted = [line.rpartition(" ") for line in lines]
    return [(series.split("{")[0], dict(re.findall(r'(\w+)="([^"]*)"', series)), float(number)) for series, _, number in parted]


def test_asked_of_the_store(at: Cluster) -> None:
    """The calls that all of this made to the store."""
    calls: dict[str, int] = {}
    for name, labels, number in samples(at):
        if name == "grpc_server_handled_total" and number:
            code = "" if labels["grpc_code"] == "OK" else f" {labels['grpc_code']}"
            calls[labels["grpc_method"] + code] = calls.get(labels["grpc_method"] + code, 0) + int(number)
    unknown = [name for name in calls if "Unimplemented" in name or "Internal" in name]
    assert not unknown and calls["RangeStream"] and calls["LeaseGrant"] and calls["Compact"], calls
    print(", ".join(f"{name} {number:,}" for name, number in sorted(calls.items(), key=lambda it: -it[1])))


def test_kill_core(at: Cluster) -> None:
    """Core is killed with kill -9, and later stopped for 5 s: writers, watches and the controller manager go on by themselves."""
    maps = f"{at.namespace('kill')}/configmaps"
    since = at.api.get(maps)["metadata"]["resourceVersion"]
    writing, watching = Writing(at, maps), Watching(at, maps, since)
    for thread in (watching, writing):
        thread.start()
    until(lambda: len(writing.accepted) > 100, 30, "the writer does not get on")
    pod = at.store.pod()
    # Once: later restarts wait for kubelet's back-off, and the controller manager for ten seconds at most.
    killed = time.monotonic()
    pod["core"].signal(signal.SIGKILL)
    gap = until(lambda: writing.first_after(killed + 0.2), 30, "no write is accepted any more") - killed
    until(lambda: pod["core"].starts == 2, 30, "kubelet does not report the restart")
    at.store.settle()
    pod["core"].signal(signal.SIGSTOP)
    time.sleep(5)
    pod["core"].signal(signal.SIGCONT)
    resumed = time.monotonic()
    again = until(lambda: writing.first_after(resumed), 30, "no write is accepted any more") - resumed
    until(lambda: renewed(at), 30, "the controller manager does not renew its lease")
    writing.end()
    until(lambda: watching.has_seen(writing.accepted[-1][1]), 30, "the watch has not seen the last write")
    assert at.plane.running["kube-apiserver"].poll() is None and at.plane.running["kube-controller-manager"].poll() is None
    there = {it["metadata"]["name"]: it["metadata"]["resourceVersion"] for page in at.api.pages(maps, PAGE) for it in page["items"]}
    lost = [name for _, name, revision in writing.accepted if there.get(name) != revision]
    assert not lost, f"{len(lost)} accepted writes are lost, the first {lost[0]}"
    accepted = [("ADDED", name, revision) for _, name, revision in writing.accepted]
    # A write without an answer may have been done too.
    known = {name for _, name, _ in accepted}
    assert [it for it in watching.seen if it[1] in known] == accepted, "what the watch saw"
    print(
        f"killed: {gap:.1f} s until the next accepted write; stopped: {again:.1f} s after it went on; {len(writing.accepted)} writes, 0 lost, "
        f"one watch saw every one in order; no program was restarted but core"
    )


class Watching(threading.Thread):
    """One watch, never begun anew; it ends with the API server at the latest."""

    def __init__(self, at: Cluster, maps: str, since: str):
        super().__init__(daemon=True, name="watching")
        self.events = at.api.watch(maps, since, 120, labelSelector="of=stories")
        self.seen: list[tuple[str, str, str]] = []

    def run(self) -> None:
        try:
            for kind, it in self.events:
                self.seen.append((kind, it["metadata"]["name"], it["metadata"]["resourceVersion"]))
        except (OSError, http.client.HTTPException, ValueError):
            pass  # what is missing then is seen by the judge

    def has_seen(self, name: str) -> bool:
        return any(it[1] == name for it in list(self.seen))


class Writing(threading.Thread):
    """One write after the other; a name is used once, so that a write without an answer is told apart."""

    def __init__(self, at: Cluster, maps: str):
        super().__init__(daemon=True, name="writing")
        self.api, self.maps = at.api, maps
        self.accepted: list[tuple[float, str, str]] = []
        self.attempts = 0
        self.is_done = False

    def run(self) -> None:
        while not self.is_done:
            self.attempts += 1
            name = f"write-{self.attempts:06}"
            try:
                made = self.api.call("POST", self.maps, config_map(name), timeout=5)
                self.accepted.append((time.monotonic(), name, made["metadata"]["resourceVersion"]))
            except (OSError, Refused):
                time.sleep(0.05)

    def first_after(self, moment: float) -> float | None:
        return next((at for at, _, _ in list(self.accepted) if at > moment), None)

    def end(self) -> None:
        self.is_done = True
        self.join(30)


MONITORING = [("PodMonitor", "podmonitors"), ("ServiceMonitor", "servicemonitors"), ("PrometheusRule", "prometheusrules")]


def test_validation(at: Cluster) -> None:
    """Every set of values: validated by the server, and admitted as restricted."""
    at.namespace("shop", RESTRICTED)
    for kind, plural in MONITORING:
        at.api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", monitoring_definition(kind, plural))
        until(lambda: served(at, f"/apis/monitoring.coreos.com/v1/namespaces/shop/{plural}"), 30, f"{kind} is not served")
    number = 0
    for values in VALUE_SETS:
        for tool in HELMS:
            text = rendered(release(value_set(values), kube="1.38.0", helm=tool))
            said = at.plane.kubectl("apply", "--dry-run=server", "--validate=strict", "--namespace=shop", "--filename=-", stdin=text)
            number += len(said.splitlines())
    denied = refusal(at.api.post, "/api/v1/namespaces/shop/pods", {"metadata": {"name": "bad"}, "spec": {"containers": [{"name": "a", "image": "b"}]}})
    assert denied.code == 403 and 'violates PodSecurity "restricted' in denied.message, denied
    warned = restricted_warnings(at)
    assert not warned, warned
    print(f"{number} objects of {len(VALUE_SETS)} sets by both Helms accepted with strict validation, no warning; a pod that breaks the standard is refused there")


def monitoring_definition(kind: str, plural: str) -> dict:
    """The Prometheus operator's are not here: anything goes in their objects."""
    anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": anything}}
    group = "monitoring.coreos.com"
    of = {"plural": plural, "singular": kind.lower(), "kind": kind}
    return {"metadata": {"name": f"{plural}.{group}"}, "spec": {"group": group, "scope": "Namespaced", "names": of, "versions": [version]}}


def restricted_warnings(at: Cluster) -> str:
    """A StatefulSet whose pods would be refused is accepted with a warning: kubectl prints it on stderr."""
    text = rendered(release(kube="1.38.0"))
    words = ["kubectl", "apply", "--dry-run=server", "--namespace=shop", "--filename=-", f"--kubeconfig={at.plane.kubeconfig()}"]
    return subprocess.run(words, input=text, capture_output=True, text=True, timeout=60).stderr
