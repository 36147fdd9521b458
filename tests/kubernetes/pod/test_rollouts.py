"""Upgrades that change the pods of three members, also while pods are broken."""

import pytest
from framework.waiting import throughout, until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import no_restart, quorum_is_spared, same_members
from kubernetes.pod.harness.release import Release
from kubernetes.pod.harness.variants import variants
from kubernetes.pod.node import images
from kubernetes.pod.test_failures import QUOTA, serves_new_clients
from kubernetes.pod.test_single import WRITES_PER_SECOND, WRONG

pytestmark = pytest.mark.extended

# For how long a rollout must stand still: more than twice minReadySeconds.
STILL_SECONDS = 25


def three_serving(at: Release, values: dict | None = None) -> None:
    """With a light load, because the test spends most of its time waiting."""
    at.writes_per_second = WRITES_PER_SECOND
    at.install(3, values)


def roll(at: Release, title: str, values: dict) -> None:
    at.install()
    # The StatefulSet controller begins with this pod, and the strict order ends with it.
    at.move_leader(2)
    old = at.pods()
    with same_members(at), quorum_is_spared(at), at.step(title):
        at.apply(values)
        at.rollout_status()
    for ordinal, pod in old.items():
        assert pod["core"].exits == pod["sidecar"].exits == [0], f"pod {ordinal} did not end by itself"
    assert sorted(old, key=lambda it: old[it].deleted) == ([1, 0, 2] if at.is_strict else [2, 1, 0])


@variants("strict")
def test_roll_image(at: Release) -> None:
    roll(at, "a new image", {"image": {"tag": images.NEXT}})
    assert all(it["core"].spec["image"].endswith(images.NEXT) for it in at.pods().values())


def test_change_setting(at: Release) -> None:
    roll(at, "a setting that needs a restart", {"core": {"maxTxnOps": 7}})
    assert all(it["core"].variables()["METASTORE_MAX_TXN_OPS"] == "7" for it in at.pods().values())


def test_reload_setting(at: Release) -> None:
    at.install()
    with no_restart(at, 0, 1, 2), at.step("a setting that is reloaded"):
        at.apply({"core": {"quotaBackendBytes": "300MiB"}})
        until(lambda: all(at.metric(it, QUOTA) == 300 << 20 for it in range(3)), "each member has the new quota")


def stands_still(at: Release, but: int, waiting: int | None = None) -> None:
    """The other members keep running. Only the pod `waiting` may be deleted."""
    others = {ordinal: pod for ordinal, pod in at.pods().items() if ordinal != but}

    def stay() -> bool:
        return not any(pod["core"].exits or (pod.deleted and it != waiting) for it, pod in others.items())

    throughout(STILL_SECONDS, stay, "the other pods stay")
    assert not until(lambda: [at.reports_completion()], "the controller answers")[0], "the rollout counts as complete"


@variants("rendered", "strict")
def test_wrong_template(at: Release) -> None:
    three_serving(at)
    old = at.pods()
    with same_members(at), quorum_is_spared(at), at.step("a wrong template stops at the first pod; its rollback"):
        at.apply(WRONG)
        ((first, pod),) = until(at.current, "a pod is replaced").items()
        until(lambda: pod["sidecar"].exits[:2] == [64, 64], "its sidecar has refused the setting twice")
        stands_still(at, but=first)
        assert pod["core"].starts == 0
        at.writes_go_on()
        at.roll_back()
    assert [it for it in old if at.pod(it) is not old[it]] == [first]


@variants("rendered", "strict")
def test_lost_secret(at: Release) -> None:
    for name in ("first", "second"):
        at.kubectl("create", "secret", "generic", name, "--from-literal=OWNER=shop")
    three_serving(at, {"extraEnvVarsSecret": "first"})
    with same_members(at), at.step("two pods cannot start without their Secret; an upgrade names another"):
        at.kubectl("delete", "secret", "first")
        at.delete(0, 1)
        reason = "CreateContainerConfigError"
        until(lambda: all(at.pod(it)["sidecar"].waits_for == reason for it in (0, 1)), "both pods lack the Secret")
        at.apply({"extraEnvVarsSecret": "second"})


@variants("rendered", "strict")
def test_roll_with_pod_cut_off(at: Release) -> None:
    three_serving(at)
    waiting = None if at.is_strict else 2
    for ordinal in range(3):
        title = f"a rollout while pod {ordinal} is cut off for {STILL_SECONDS} s or more"
        with same_members(at), quorum_is_spared(at, waiting), at.step(title), faults.cut_off(at, ordinal):
            roll_beside(at, ordinal, waiting)


def roll_beside(at: Release, cut: int, waiting: int | None) -> None:
    others = {ordinal: pod for ordinal, pod in at.pods().items() if ordinal != cut}
    # The upgrade does not wait until Kubernetes has noticed the fault.
    at.apply({"podLabels": {"cut-off": f"pod-{cut}"}})
    until(lambda: cut in at.current(), "the pod that is cut off is replaced")
    stands_still(at, but=cut, waiting=waiting)
    assert all(at.pod(ordinal) is pod for ordinal, pod in others.items()), "another pod was replaced"
    serves_new_clients(at)


def test_roll_and_scale(at: Release) -> None:
    at.install(1)
    for replicas in (3, 1):
        with at.step(f"{at.replicas} → {replicas} with a new template"):
            at.apply({"replicaCount": replicas, "podLabels": {"members": str(replicas)}})


def test_roll_without_persistence(at: Release) -> None:
    three_serving(at, {"persistence": {"enabled": False}})
    assert at.is_strict
    with quorum_is_spared(at), at.step("a rollout without persistence"):
        at.apply({"podLabels": {"rolled": "once"}})
        at.rollout_status()
