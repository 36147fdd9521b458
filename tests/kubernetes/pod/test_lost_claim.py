"""A single pod that loses its claim waits, and begins empty only when the operator names the lost cluster."""

import pytest
from framework.waiting import throughout, until

from kubernetes.pod.harness.release import Release


def recorded_id(at: Release) -> str:
    return at.kubectl("get", "configmap", f"{at.stateful_set}-cluster", "--output=jsonpath={.data.clusterId}").strip()


def assert_waits(at: Release, cluster_id: str) -> None:
    until(lambda: f"set the chart's freshStart to {cluster_id}" in at.pod().logs("core"), "the pod names the remedy")
    throughout(3, lambda: not at.pod().is_ready, "the pod is not ready")
    assert not (at.disk() / "data" / "IDENTITY").exists(), "the pod has made data"


@pytest.mark.parametrize("installer", ["helm", "sync"])
def test_lose_the_only_claim(at: Release, installer: str) -> None:
    at.is_rendered = installer == "sync"
    with at.step("`helm install`"):
        at.apply({})
    at.etcdctl(0, "put", "a", "1")
    first = f"{at.cluster_id:x}"
    until(lambda: recorded_id(at) == first, "the cluster id is recorded")

    at.wipe(0)
    assert_waits(at, first)
    # No sidecar has a cluster id that it could record again.
    at.apply({"logLevel": "debug"})
    assert recorded_id(at) == first, "an upgrade has removed the record"
    at.roll_back()
    assert recorded_id(at) == first, "a rollback has removed the record"

    with at.step("`freshStart` names the lost cluster"):
        at.cluster_id = None
        at.apply({"freshStart": first})
    assert not at.ask(0, "get", "a").get("kvs")
    second = f"{at.cluster_id:x}"
    until(lambda: recorded_id(at) == second != first, "the new cluster id is recorded")
    at.wipe(0)
    assert_waits(at, second)
    with at.step("the claim is lost again, and `freshStart` needs the new id"):
        at.cluster_id = None
        at.apply({"freshStart": second})
    at.start_load()
