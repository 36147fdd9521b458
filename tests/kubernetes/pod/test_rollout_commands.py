"""What kubectl and Helm report about a rollout of three members."""

import re

import pytest
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import fails, no_restart, quorum_is_spared, same_members
from kubernetes.pod.harness.release import Release
from kubernetes.pod.harness.variants import variants
from kubernetes.pod.node.images import CHART
from kubernetes.pod.node.paths import ROOT
from kubernetes.pod.test_acceptance import NO_REGISTRY, cannot_pull
from kubernetes.pod.test_rollouts import three_serving
from kubernetes.pod.test_single import WRITES_PER_SECOND

pytestmark = pytest.mark.extended

PAGE = ROOT / "docs/operations/rollouts.md"
# For Helm's attempt, and again for its rollback.
ATOMIC_SECONDS = 90


@variants("strict")
def test_stuck_install(at: Release) -> None:
    at.apply({"replicaCount": 3, "core": {"image": {"registry": NO_REGISTRY}}})
    until(lambda: len(cannot_pull(at)) == 3, "no pod can pull its image")
    assert "timed out" in fails(lambda: at.rollout_status(seconds=2))
    with at.step("no pod can pull core's image; an upgrade corrects it"):
        at.apply({"core": {"image": {"registry": ""}}})
        at.rollout_status()
    at.start_load()


@variants("strict")
def test_rollout_restart(at: Release) -> None:
    three_serving(at)
    old = at.pods()
    with same_members(at), quorum_is_spared(at), at.step("`kubectl rollout restart`"):
        at.kubectl("rollout", "restart", f"statefulset/{at.stateful_set}")
        if at.is_strict:
            (block,) = [it for it in re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL) if "jsonpath" in it]
            at.namespace.run("bash", "-euc", block)
            at.assert_rolled_out()
        else:
            at.rollout_status()
        assert all(it.deleted for it in old.values())


def helm_waits(at: Release, helm: str, atomic: str) -> None:
    def upgrade(*flags: str, seconds: int = 360) -> None:
        words = ["upgrade", "--install", at.name, CHART, f"--values={at.values_file({'replicaCount': 3})}"]
        at.namespace.run(helm, *words, "--disable-openapi-validation", "--wait", f"--timeout={seconds}s", *flags)
        at.assert_rolled_out()

    at.replicas, at.writes_per_second = 3, WRITES_PER_SECOND
    upgrade()
    at.start_load()
    with no_restart(at, 0, 1, 2), at.step(f"`{helm} upgrade` to the strict order and back"):
        for order in ("strict", "auto"):
            upgrade(f"--set=rollout.order={order}")
            assert at.is_strict == (order == "strict")
    with same_members(at), no_restart(at, 0, 1), at.step(f"`{helm} upgrade {atomic}` with a wrong image"):
        wrong = f"--set=core.image.registry={NO_REGISTRY}"
        assert "has been rolled back" in fails(lambda: upgrade(atomic, wrong, seconds=ATOMIC_SECONDS))
        at.assert_rolled_out()
    with same_members(at), at.step("`--wait` fails while two pods are down"), faults.unschedulable(at, 0, 1):
        at.delete(0, 1)
        assert "UPGRADE FAILED" in fails(lambda: upgrade("--set=service.annotations.a=b", seconds=15))
    with same_members(at), quorum_is_spared(at), at.step("`--wait` waits for a whole rollout"):
        upgrade("--set=podLabels.rolled=once")


def test_helm3_waits(at: Release) -> None:
    helm_waits(at, "helm3", "--atomic")


def test_helm4_waits(at: Release) -> None:
    helm_waits(at, "helm4", "--rollback-on-failure")
