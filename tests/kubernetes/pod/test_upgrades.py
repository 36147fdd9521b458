"""Upgrades from the last release, with its own chart, Dockerfile and programs."""

import fcntl
from pathlib import Path

import pytest
from framework.commands import command
from framework.last_release import PROGRAMS, RELEASE
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import no_restart, quorum_is_spared, same_members
from kubernetes.pod.harness.release import STRICT, Release
from kubernetes.pod.harness.variants import variants
from kubernetes.pod.node import images
from kubernetes.pod.node.paths import HOME, ROOT
from kubernetes.pod.test_rollouts import stands_still

pytestmark = pytest.mark.extended


def released_chart(at: Release) -> Path:
    """Loads the images of the release and returns its chart. Their tag is the commit, as the version may be ours."""
    if not all((PROGRAMS / f"metastore-{it}").exists() for it in images.PARTS):
        pytest.skip(f"METASTORE_RELEASED_DIR must contain a directory {RELEASE} with both programs of that commit")
    # Tests run side by side, and they would build and import the same archives.
    with open(HOME / "images.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        images.load(images.build(PROGRAMS, command("git", "-C", ROOT, "show", f"{RELEASE}:Dockerfile")), RELEASE)
    return chart_archive(at)


def chart_archive(at: Release) -> Path:
    archive = at.directory / "chart.tar.gz"
    command("git", "-C", ROOT, "archive", f"--output={archive}", f"{RELEASE}:helm", images.CHART.name)
    return archive


def tags(at: Release) -> set[str]:
    return {pod[part].spec["image"].rpartition(":")[2] for pod in at.pods().values() for part in images.PARTS}


@variants("rendered")
def test_upgrade_released(at: Release) -> None:
    chart = released_chart(at)
    at.install(3, {"image": {"tag": RELEASE}}, chart)
    assert tags(at) == {RELEASE}
    with same_members(at), quorum_is_spared(at), at.step(f"an upgrade of three members of {RELEASE}"):
        at.apply({"image": {"tag": ""}})
        assert not at.is_strict
        at.rollout_status()
    assert tags(at) == {images.chart_tag()}
    with same_members(at), quorum_is_spared(at), at.step("its rollback"):
        if at.is_rendered:
            at.apply({"image": {"tag": RELEASE}}, chart)
        else:
            at.roll_back()
    assert tags(at) == {RELEASE}


@variants("rendered")
def test_upgrade_with_pod_down(at: Release) -> None:
    """The old pods do not wait for the quorum. Without `lookup`, the operator has to choose the strict order."""
    at.install(3, {"image": {"tag": RELEASE}, "rollout": {"waitSeconds": 0}}, released_chart(at))
    title = f"an upgrade of {RELEASE} while pod 0 is down"
    with same_members(at), quorum_is_spared(at), at.step(title), faults.down(at, 0):
        order = "strict" if at.is_rendered else "auto"
        at.apply({"image": {"tag": ""}, "rollout": {"waitSeconds": 540, "order": order}})
        assert at.is_rendered or "uses rollout.order=strict" in at.helm("get", "notes", at.name)
        until(lambda: 0 in at.current(), "pod 0 is replaced")
        stands_still(at, but=0)
        at.writes_go_on()
    with no_restart(at, 0, 1, 2), at.step("the next upgrade returns to `RollingUpdate`"):
        at.apply({"rollout": {"order": "auto"}})
        assert not at.is_strict
        at.rollout_status()
    with no_restart(at, 0, 1, 2), at.step("the strict order returns to `OnDelete`"):
        at.apply(STRICT)
        assert at.is_strict


def test_released_images(at: Release) -> None:
    at.install(3, {"image": {"tag": RELEASE}}, released_chart(at))
    with same_members(at), quorum_is_spared(at), at.step(f"this chart with the images of {RELEASE}"):
        at.apply({})
        at.rollout_status()


@variants("rendered")
def test_upgrade_under_quota(at: Release) -> None:
    """Values that admit the members' pods must also admit the controller's pod."""
    at.kubectl("create", "quota", "cpu", "--hard=limits.cpu=20")
    least = {"limits": [{"type": "Container", "min": {"memory": "64Mi"}}]}
    at.api.post(f"{at.namespace.path}/limitranges", {"metadata": {"name": "least"}, "spec": least})
    limited = {"resources": {"limits": {"cpu": "1"}}}
    # The node may have no images with the released chart's default tag.
    values = {"core": limited, "sidecar": limited, "image": {"tag": images.chart_tag()}, "rollout": {"enabled": False}}
    at.install(3, values, chart_archive(at))
    assert not at.workloads("deployments")
    with same_members(at), quorum_is_spared(at), at.step("an upgrade under a ResourceQuota and a LimitRange"):
        at.apply({"rollout": {"enabled": True}})
        at.rollout_status()
    assert at.workloads("deployments")
