"""A tenant, which is an API server with its own prefix and controller manager, exceeds its byte quota."""

import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from framework.waiting import throughout, until

from kubernetes.apiserver.api import Refused
from kubernetes.apiserver.application import CLAIM, DEFINITIONS, define
from kubernetes.apiserver.controlled import LEASE
from kubernetes.apiserver.duration import LEASE_SECONDS
from kubernetes.apiserver.flood import MESSAGE_BYTES, NAMESPACE, NO_SPACE, POD, event
from kubernetes.apiserver.members import Member
from kubernetes.apiserver.running import cluster_on, running
from kubernetes.apiserver.stores import Store, store_keys
from kubernetes.apiserver.workloads import Cluster, refusal

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("environment")]

PREFIX = "/tenant-1/"
EVENTS_PREFIX = f"{PREFIX}events/"
FLAGS = {"etcd-prefix": PREFIX.rstrip("/")}
KIB = 1024
MAPS = "/api/v1/namespaces/default/configmaps"
WRITERS = 6
# More than the deletes of a test free, and less than half of the smallest allowance.
SLIGHT_EXCESS_BYTES = 24 * KIB


class Shared(Store):
    """Three members that reload their quotas from a settings file."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / "settings"
        self.file.touch()
        core, keys = Path(os.environ["METASTORE_CORE_BIN"]), store_keys(directory / "keys")
        super().__init__(Member, core, directory / "member", keys, {"ENV_FILE": self.file, "USAGE_PUBLIC_DEPTH": "6"})

    def set_quotas(self, limits: dict[str, int]) -> None:
        listed = ",".join(f"{prefix}={limit}B" for prefix, limit in limits.items())
        self.file.write_text(f"METASTORE_PREFIX_QUOTAS={listed}\n")
        for member in self.all:
            member.process.send_signal(signal.SIGHUP)
        for prefix, limit in limits.items():
            until(lambda it=prefix, limit=limit: set(self.samples("limit_bytes", it)) == {limit}, "the limit is set")
            until(lambda it=prefix: all(self.samples("measured", it)), "each member enforces the quota")

    def samples(self, name: str, prefix: str = PREFIX) -> list[int]:
        """Each member's sample of a quota's metric."""
        pattern = rf'^metastore_prefix_quota_{name}\{{.*prefix="{prefix}".*\}} (\S+)$'
        found = [re.search(pattern, it.read("/metrics"), re.MULTILINE) for it in self.all]
        assert all(found), f"a member has no metric {name} of {prefix}"
        return [int(float(it[1])) for it in found]

    def used(self, prefix: str = PREFIX) -> int:
        return max(self.samples("used_bytes", prefix))

    def lift_quota(self) -> None:
        self.set_quotas({PREFIX: KIB**3})


@pytest.fixture(scope="module")
def store(directory):
    with running(Shared(directory)) as store:
        yield store


@pytest.fixture(scope="module")
def at(directory, store):
    with cluster_on(store, directory, FLAGS) as at:
        yield at


def test_events_fill_a_nested_quota(at: Cluster, store: Shared) -> None:
    """Without the nested quota, the flood would fill the tenant's quota."""
    holder, events = lease_holder(at), f"{at.namespace(NAMESPACE)}/events"
    store.lift_quota()
    size, room = store.used(), 256 * KIB
    store.set_quotas({PREFIX: size + room, EVENTS_PREFIX: room // 2})
    before, accepted, count = store.used(EVENTS_PREFIX), 0, 2 * room // MESSAGE_BYTES
    for number in range(count):
        try:
            at.api.post(events, event(f"flood-{number}", MESSAGE_BYTES))
            accepted += 1
        except Refused as refused:
            assert refused.message == NO_SPACE, refused
    used = store.used(EVENTS_PREFIX)
    assert abs(used - room // 2) < room / 40, f"Events are refused at {used} of {room // 2} bytes"
    assert store.used() - size > (used - before) * 0.9, "the Events do not count toward the tenant's quota"
    at.api.post(MAPS, {"metadata": {"name": "after-the-flood"}, "data": {"text": "x" * (room // 4)}})
    assert_renews(at, holder)
    print(f"{accepted} of {count} Events take {used:,} bytes, and the tenant still creates a ConfigMap")


def test_slightly_above_its_quota(at: Cluster, store: Shared) -> None:
    store.lift_quota()
    populate(at, "slightly")
    print(work_above(at, store, "slightly", store.used() - SLIGHT_EXCESS_BYTES))


def test_far_above_its_quota(at: Cluster, store: Shared) -> None:
    store.lift_quota()
    populate(at, "far")
    print(work_above(at, store, "far", store.used() // 4))


def populate(at: Cluster, name: str) -> None:
    """Creates objects that grow when they are deleted, and a megabyte of others."""
    base = at.namespace(name)
    until(lambda: at.api.get(f"{base}/serviceaccounts/default"), "the namespace has its service account")
    at.api.post("/api/v1/nodes", {"metadata": {"name": name}})
    at.api.post(f"{base}/pods", {"metadata": {"name": "scheduled"}, "spec": POD | {"nodeName": name}})
    for claim in ("deleted", "remaining"):
        at.api.post(f"{base}/persistentvolumeclaims", {"metadata": {"name": claim}, "spec": CLAIM})
    group = f"{name}.example.org"
    define(at.api, group)
    database = {"apiVersion": f"{group}/v1", "kind": "Database", "metadata": {"name": "db"}}
    at.api.post(f"/apis/{group}/v1/namespaces/{name}/databases", database)
    for number in range(10):
        at.api.post(MAPS, {"metadata": {"name": f"{name}-ballast-{number}"}, "data": {"text": "x" * 100 * KIB}})
    for number in range(WRITERS):
        at.api.post(MAPS, {"metadata": {"name": f"{name}-growing-{number}"}, "data": {"text": ""}})


def work_above(at: Cluster, store: Shared, name: str, limit: int) -> str:
    holder = lease_holder(at)
    store.set_quotas({PREFIX: limit})
    size, allowance = store.used(), max(limit // 10, 64 * KIB)
    bound = max(limit + allowance, size + allowance // 2)
    assert refusal(at.api.post, MAPS, {"metadata": {"name": "new"}}).message == NO_SPACE

    enlarge(at, store, name, 256)
    delete_with_kubectl(at, name)
    throughout(LEASE_SECONDS, at.plane.has_controllers, "the controller manager runs")
    assert_renews(at, holder)
    assert store.used() > limit, "the deletes have taken the tenant below its limit"
    assert refusal(at.api.post, MAPS, {"metadata": {"name": "new"}}).message == NO_SPACE

    enlarge(at, store, name, 1)
    largest = store.used()
    store.lift_quota()
    assert size < largest < bound, f"the tenant has grown from {size} to {largest} bytes, and the bound is {bound}"
    return (
        f"with {size:,} of {limit:,} bytes, kubectl deletes a Pod, a claim, a CRD and a namespace, and the Lease is "
        f"kept for {LEASE_SECONDS} s; {WRITERS} writers reach {largest:,} bytes, and the bound is {bound:,}"
    )


def enlarge(at: Cluster, store: Shared, name: str, smallest_step: int) -> None:
    """Each writer enlarges its ConfigMap, and halves its step after a refusal. The API server uses all members."""

    def write(number: int) -> None:
        path, step = f"{MAPS}/{name}-growing-{number}", 64 * KIB
        length = len(at.api.get(path)["data"]["text"])
        while step >= smallest_step:
            try:
                at.api.patch(path, {"data": {"text": "x" * (length + step)}})
                length += step
            except Refused as refused:
                assert refused.message == NO_SPACE, refused
                step //= 2

    before = store.samples("refused_total")
    with ThreadPoolExecutor(WRITERS) as writers:
        list(writers.map(write, range(WRITERS)))
    after = store.samples("refused_total")
    assert all(old < new for old, new in zip(before, after, strict=True)), "a member has refused no write"


def delete_with_kubectl(at: Cluster, name: str) -> None:
    base, kubectl = f"/api/v1/namespaces/{name}", at.plane.kubectl
    kubectl("delete", "pod", "scheduled", "--namespace", name, "--wait=false")
    assert at.api.get(f"{base}/pods/scheduled")["metadata"]["deletionTimestamp"]
    # The kubelet would do this after it has stopped the containers.
    at.api.delete(f"{base}/pods/scheduled", gracePeriodSeconds=0)
    kubectl("delete", "pvc", "deleted", "--namespace", name)
    kubectl("delete", "crd", f"databases.{name}.example.org")
    kubectl("delete", "namespace", name)
    for path in (f"{DEFINITIONS}/databases.{name}.example.org", f"{base}/persistentvolumeclaims/remaining", base):
        assert refusal(at.api.get, path).code == 404


def lease_holder(at: Cluster) -> str:
    return until(lambda: at.api.get(LEASE)["spec"]["holderIdentity"], "the controller manager has its Lease")


def assert_renews(at: Cluster, holder: str) -> None:
    renewed = at.api.get(LEASE)["spec"]["renewTime"]
    until(lambda: at.api.get(LEASE)["spec"]["renewTime"] > renewed, "the controller manager has renewed its Lease")
    assert lease_holder(at) == holder
