"""Events fill the quota of their prefix, while the other objects are still written."""

import re

import pytest
from framework.waiting import until

from kubernetes.apiserver import workloads
from kubernetes.apiserver.api import Refused
from kubernetes.apiserver.backed_up import BackedUp
from kubernetes.apiserver.flood import MESSAGE_BYTES, NAMESPACE, NO_SPACE, POD, PREFIX, QUOTA_BYTES, SETTINGS, event
from kubernetes.apiserver.members import Member
from kubernetes.apiserver.running import cluster_on, running
from kubernetes.apiserver.stores import Store
from kubernetes.apiserver.workloads import Cluster, refusal

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("environment")]

EVENTS = f"/api/v1/namespaces/{NAMESPACE}/events"
# The number of objects of each kind that are written while the quota is full.
LATER = 20


@pytest.fixture(scope="module")
def store(directory):
    with running(BackedUp(directory, SETTINGS)) as store:
        yield store


@pytest.fixture(scope="module")
def at(directory, store):
    with cluster_on(store, directory) as at:
        yield at


def test_events_fill_their_quota(at: Cluster, store: Store) -> None:
    base = at.namespace(NAMESPACE)
    until(lambda: all(metric(it, "measured") for it in store.all), "each member enforces the quota")
    accepted, refused = fill(at)
    assert (refused.code, refused.message) == (500, NO_SPACE), refused
    used = until(lambda: agreed_bytes(store), "each member has counted every Event")
    assert abs(used - QUOTA_BYTES) < QUOTA_BYTES / 20, f"Events are refused at {used} of {QUOTA_BYTES} bytes"

    # They are larger than the refused one, so that no member has room for them.
    later = [event(f"later-{number}", MESSAGE_BYTES + 100) for number in range(LATER)]
    for it in later:
        assert refusal(at.api.post, EVENTS, it).message == NO_SPACE
    write_pods_and_leases(at, base)
    assert refusal(at.api.post, EVENTS, later[0]).message == NO_SPACE
    assert sum(metric(it, "refused_total") for it in store.all) >= LATER + 2
    assert not store.ask("alarm", "list").get("alarms"), "the quota has raised an alarm"
    assert all(it.read("/readyz") for it in store.all), "a member is not ready"
    at.plane.check("/readyz")

    assert len(at.api.delete(EVENTS)["items"]) == accepted
    until(lambda: all(metric(it, "used_bytes") < QUOTA_BYTES / 2 for it in store.all), "the deletes have made room")
    for it in later:
        at.api.post(EVENTS, it)
    print(
        f"{accepted} Events take {used:,} of {QUOTA_BYTES:,} bytes, and the next ones get status {refused.code}; "
        f"{LATER} Pods and Leases are written meanwhile; a delete makes room"
    )


def fill(at: Cluster) -> tuple[int, Refused]:
    """Returns the number of accepted Events, and the first refusal."""
    for number in range(QUOTA_BYTES // MESSAGE_BYTES):
        try:
            at.api.post(EVENTS, event(f"flood-{number}", MESSAGE_BYTES))
        except Refused as refused:
            return number, refused
    raise AssertionError("the messages alone fill the quota, but no Event was refused")


def write_pods_and_leases(at: Cluster, base: str) -> None:
    """Each object is created and then grows. The controller manager also renews its own Lease."""
    until(lambda: at.api.get(f"{base}/serviceaccounts/default"), "the namespace has its service account")
    leases = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases"
    for name in (f"item-{number}" for number in range(LATER)):
        at.api.post(f"{base}/pods", {"metadata": {"name": name}, "spec": POD})
        at.api.patch(f"{base}/pods/{name}/status", {"status": {"message": "It waits for a node."}})
        at.api.post(leases, {"metadata": {"name": name}})
        at.api.patch(f"{leases}/{name}", {"spec": {"holderIdentity": name}})
    workloads.leases(at)


def agreed_bytes(store: Store) -> int:
    keys = len(store.versions(PREFIX))
    assert [metric(it, "used_keys") for it in store.all] == [keys] * len(store.all)
    sums = {metric(it, "used_bytes") for it in store.all}
    assert len(sums) == 1, f"the members count {sums} bytes"
    return sums.pop()


def metric(member: Member, name: str) -> int:
    """The sample of the only quota."""
    found = re.search(rf"^metastore_prefix_quota_{name}\{{.*\}} (\S+)$", member.read("/metrics"), re.MULTILINE)
    assert found, f"{member.url} has no metric {name} of a quota"
    return int(float(found[1]))
