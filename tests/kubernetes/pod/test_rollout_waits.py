"""Kubernetes deletes pod 2 while pod 0 is down: when its preStop hook waits for the quorum, and when it does not.

The hook's limit is longer than the deadline of `until`, so a pod that waits by mistake fails its test.
"""

import signal

import pytest
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import fails, quorum_is_spared, same_members
from kubernetes.pod.harness.pods import Pod
from kubernetes.pod.harness.release import Release
from kubernetes.pod.harness.variants import variants
from kubernetes.pod.test_acceptance import NO_REGISTRY, cannot_pull
from kubernetes.pod.test_failures import serves_new_clients
from kubernetes.pod.test_rollouts import stands_still, three_serving
from kubernetes.pod.test_single import QUICK_LIVENESS

pytestmark = pytest.mark.extended

NEW = {"podLabels": {"rolled": "once"}}
WRONG_IMAGE = {"core": {"image": {"registry": NO_REGISTRY}}}
WAITS = "keeps voting until the quorum can spare it"


def until_waiting(at: Release, values: dict) -> Pod:
    pod = at.pod(2)
    at.apply(values)
    until(lambda: WAITS in pod.logs("core"), "pod 2 waits")
    return pod


def keeps_the_quorum(at: Release) -> None:
    stands_still(at, but=0, waiting=2)
    serves_new_clients(at)
    at.writes_go_on()
    assert "timed out" in fails(lambda: at.rollout_status(seconds=2))


def roll_beside_pod_0(at: Release, values: dict) -> None:
    three_serving(at, values)
    # The waiting pod also leads.
    at.move_leader(2)
    with same_members(at), quorum_is_spared(at, waiting=2), at.step("a rollout while pod 0 is down"):
        with faults.down(at, 0):
            pod = until_waiting(at, NEW)
            keeps_the_quorum(at)
        at.rollout_status()
    assert pod["core"].exits == pod["sidecar"].exits == [0]


@variants("rendered")
def test_roll_with_pod_down(at: Release) -> None:
    roll_beside_pod_0(at, {})


def test_wait_with_plain_sidecar(at: Release) -> None:
    roll_beside_pod_0(at, {"sidecar": {"native": False}, "core": {"preStopSeconds": 0}})


def test_undo_with_pod_down(at: Release) -> None:
    three_serving(at)
    title = "a wrong template while pod 0 is down; `kubectl rollout undo`"
    with same_members(at), quorum_is_spared(at, waiting=2), at.step(title):
        with faults.down(at, 0):
            until_waiting(at, WRONG_IMAGE)
        until(lambda: cannot_pull(at) == [0], "pod 0 returns with the wrong image")
        keeps_the_quorum(at)
        log = ["logs", f"deployment/{at.stateful_set}-rollout"]
        until(lambda: "roll back at once" in at.kubectl(*log), "the controller advises a rollback")
        at.kubectl("rollout", "undo", f"statefulset/{at.stateful_set}")
        at.rollout_status()


def test_wait_has_a_limit(at: Release) -> None:
    three_serving(at, {"rollout": {"waitSeconds": 20}})
    with same_members(at), at.step("pod 0 is down for longer than `rollout.waitSeconds`"), faults.down(at, 0):
        pod = until_waiting(at, NEW)
        until(lambda: pod.has_ended, "pod 2 ends")
        assert "stops although the quorum needs it" in pod.logs("core") and pod["core"].exits == [0]
        until(lambda: at.pod(2).is_ready, "its successor restores the quorum")


def test_uninstall_does_not_wait(at: Release) -> None:
    three_serving(at)
    # The load does not look the Service up again.
    same_address = {"service": {"clusterIP": at.service_address()}}
    with same_members(at), at.step("`helm uninstall` while a pod waits, and `helm install`"):
        with faults.down(at, 0):
            until_waiting(at, NEW)
            pods = [at.pod(1), at.pod(2)]
            at.helm("uninstall", at.name)
            until(lambda: not at.pods(), "the pods have ended")
        assert all(it["core"].exits == [0] for it in pods)
        at.apply(same_address)


def test_only_a_rollout_waits(at: Release) -> None:
    """With `OnDelete`, the pods stay outdated."""
    three_serving(at, {"updateStrategy": {"type": "OnDelete"}, **QUICK_LIVENESS})
    with same_members(at), at.step("while pod 0 is down: a deletion, a failed liveness probe, 3 → 2 → 0 → 3"):
        with faults.down(at, 0):
            at.delete(2)
            until(lambda: at.pod(2).is_ready, "a pod that is not outdated has restarted")
            at.apply(NEW)
            pod = at.pod(2)
            pod["core"].signal(signal.SIGSTOP)
            until(lambda: pod["core"].starts == 2 and pod.is_ready, "kubelet has restarted core")
            for replicas in (2, 0):
                at.scale(replicas)
                until(lambda: len(at.pods()) == at.replicas, "the pods that are scaled away have ended")
            assert not [it.name for it in at.history() if WAITS in it.logs("core")]
        at.scale(3)


def test_roll_with_hung_core(at: Release) -> None:
    """The controller deletes the pod without the time for the wait."""
    three_serving(at, {"terminationGracePeriodSeconds": 30})
    with same_members(at), quorum_is_spared(at, waiting=2), at.step("a rollout while the core of pod 0 hangs"):
        hung = at.pod(0)
        hung["core"].signal(signal.SIGSTOP)
        until(lambda: not hung.is_ready, "pod 0 is not ready")
        until_waiting(at, NEW)
        until(lambda: hung.deleted, "pod 0 is deleted")
        assert hung.stored["metadata"]["deletionGracePeriodSeconds"] == 30
