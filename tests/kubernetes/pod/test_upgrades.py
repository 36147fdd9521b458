"""Upgrades from released commits, each with its own chart, Dockerfile and programs."""

import fcntl
import os
from pathlib import Path

import pytest
from framework.commands import command
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import no_restart, quorum_is_spared, same_members
from kubernetes.pod.harness.release import STRICT, Release
from kubernetes.pod.harness.variants import variants
from kubernetes.pod.node import images
from kubernetes.pod.node.paths import HOME, ROOT
from kubernetes.pod.test_rollouts import stands_still

pytestmark = pytest.mark.extended

# Its chart has one pod and no peer port.
SINGLE_POD_RELEASE = "c39ef61"
# The last release without the rollout controller.
ROLLING_UPDATE_RELEASE = "d865b6d"
# Its update strategy is `OnDelete`, and it is the last release whose pods cannot wait for the quorum.
ON_DELETE_RELEASE = "2624985"
RELEASE_0_2 = "5a593b7"
LAST_RELEASE = "bbfde19"


def released_chart(at: Release, commit: str) -> Path:
    """Loads the images of a released commit, with the commit as their tag, and returns its chart."""
    programs = Path(os.environ.get("METASTORE_RELEASED_DIR", "/nonexistent")) / commit
    if not all((programs / f"metastore-{it}").exists() for it in images.PARTS):
        pytest.skip(f"METASTORE_RELEASED_DIR must contain a directory {commit} with both programs of that commit")
    # Tests run side by side, and the images of all releases are imported under one name before they are tagged.
    with open(HOME / "images.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        images.load(images.build(programs, command("git", "-C", ROOT, "show", f"{commit}:Dockerfile")), commit)
    return chart_of(at, commit)


def chart_of(at: Release, commit: str) -> Path:
    archive = at.directory / "chart.tar.gz"
    command("git", "-C", ROOT, "archive", f"--output={archive}", f"{commit}:helm", images.CHART.name)
    return archive


def test_upgrade_single_pod(at: Release) -> None:
    at.install(1, {"image": {"tag": SINGLE_POD_RELEASE}}, released_chart(at, SINGLE_POD_RELEASE))
    with at.step(f"`helm upgrade` from one member of {SINGLE_POD_RELEASE} to three"):
        at.apply({"replicaCount": 3, "image": {"tag": ""}})


def upgrade_three_pods(at: Release, commit: str) -> None:
    chart = released_chart(at, commit)
    at.install(3, {"image": {"tag": commit}}, chart)
    with same_members(at), quorum_is_spared(at), at.step(f"an upgrade of three members of {commit}"):
        at.apply({"image": {"tag": ""}})
        assert not at.is_strict
        at.rollout_status()
    assert not any(it["core"].spec["image"].endswith(commit) for it in at.pods().values())


@variants("rendered")
def test_upgrade_to_controller(at: Release) -> None:
    upgrade_three_pods(at, ROLLING_UPDATE_RELEASE)


def upgrade_and_roll_back(at: Release, commit: str) -> None:
    upgrade_three_pods(at, commit)
    with same_members(at), quorum_is_spared(at), at.step("its rollback"):
        if at.is_rendered:
            at.apply({"image": {"tag": commit}}, chart_of(at, commit))
        else:
            at.roll_back()


@variants("rendered")
def test_upgrade_from_on_delete(at: Release) -> None:
    upgrade_and_roll_back(at, ON_DELETE_RELEASE)


@variants("rendered")
def test_upgrade_from_0_2(at: Release) -> None:
    upgrade_and_roll_back(at, RELEASE_0_2)


@variants("rendered")
def test_upgrade_released(at: Release) -> None:
    upgrade_and_roll_back(at, LAST_RELEASE)


@variants("rendered")
def test_upgrade_with_pod_down(at: Release) -> None:
    """The old pods cannot wait for the quorum. Without `lookup`, the operator has to choose the strict order."""
    at.install(3, {"image": {"tag": ON_DELETE_RELEASE}}, released_chart(at, ON_DELETE_RELEASE))
    title = f"an upgrade of {ON_DELETE_RELEASE} while pod 0 is down"
    with same_members(at), quorum_is_spared(at), at.step(title), faults.down(at, 0):
        at.apply({"image": {"tag": ""}, **(STRICT if at.is_rendered else {})})
        assert at.is_rendered or "uses rollout.order=strict" in at.helm("get", "notes", at.name)
        until(lambda: 0 in at.current(), "pod 0 is replaced")
        stands_still(at, but=0)
        at.writes_go_on()
    with no_restart(at, 0, 1, 2), at.step("the next upgrade returns to `RollingUpdate`"):
        at.apply({"rollout": {"order": "auto"}})
        assert not at.is_strict
        at.rollout_status()


def upgrade_only_chart(at: Release, commit: str) -> None:
    at.install(3, {"image": {"tag": commit}}, released_chart(at, commit))
    with same_members(at), quorum_is_spared(at), at.step(f"this chart with the images of {commit}"):
        at.apply({})
        at.rollout_status()


def test_earlier_images(at: Release) -> None:
    upgrade_only_chart(at, ON_DELETE_RELEASE)


def test_released_images(at: Release) -> None:
    upgrade_only_chart(at, LAST_RELEASE)


def test_upgrade_under_quota(at: Release) -> None:
    """The values of a release without the controller must also admit the controller's pod."""
    at.kubectl("create", "quota", "cpu", "--hard=limits.cpu=20")
    least = {"limits": [{"type": "Container", "min": {"memory": "64Mi"}}]}
    at.api.post(f"{at.namespace.path}/limitranges", {"metadata": {"name": "least"}, "spec": least})
    limited = {"resources": {"limits": {"cpu": "1"}}}
    # The node has no images with the old chart's default tag.
    values = {"core": limited, "sidecar": limited, "image": {"tag": images.chart_tag()}}
    at.install(3, values, chart_of(at, ROLLING_UPDATE_RELEASE))
    with same_members(at), quorum_is_spared(at), at.step("an upgrade under a ResourceQuota and a LimitRange"):
        at.apply({})
        at.rollout_status()
    assert at.workloads("deployments")
