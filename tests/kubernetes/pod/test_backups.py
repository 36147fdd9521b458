"""The test of backups and restores. It runs the commands as docs/operations/backup.md and restore.md have them."""

import re
import time

import pytest
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.load import Load
from kubernetes.pod.harness.release import Release
from kubernetes.pod.node.paths import ROOT

pytestmark = pytest.mark.extended

PAGES = "".join((ROOT / "docs" / "operations" / it).read_text() for it in ("backup.md", "restore.md"))
LOG_INTERVAL_SECONDS = 10
# The entries of an interval are in the store only when their upload has ended.
UPLOAD_SECONDS = 2
BUMP = 1_000_000_000


def follow_page(at: Release, words: str, **variables: str) -> None:
    """Runs the page's block of commands that has these words."""
    (block,) = [it for it in re.findall(r"```sh\n(.*?)```", PAGES, re.DOTALL) if words in it]
    prelude = [f"cd {ROOT}", *(f"{name}='{text}'" for name, text in variables.items())]
    at.namespace.run("bash", "-euc", "\n".join([*prelude, block]))


def make_claim(at: Release, name: str) -> None:
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    at.api.post(f"{at.namespace.path}/persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec})


def sidecar_metric(at: Release, name: str) -> float:
    return max(at.metric(ordinal, name, port=2381) for ordinal in at.pods())


def until_backed_up(at: Release) -> None:
    until(lambda: sidecar_metric(at, "metastore_backup_last_success_timestamp_seconds"), "the cluster has a backup")


def restore(at: Release, cluster_id: int, token: str) -> None:
    at.cluster_id = None
    follow_page(at, "# 1. Stop all pods.", **{"from": f"file:///backup/{cluster_id:x}", "to": "", "token": token})


def keep_restored_calls(at: Release, load: Load, lost_at: float) -> float:
    """Drops the calls whose writes the restore has lost, and returns for how many seconds writes are missing."""
    there = at.stored_writes(0, load)
    missing = [it.ended for it in load.calls if not it.error and it.key not in there]
    load.calls = [it for it in load.calls if it.key in there]
    return lost_at - min(missing, default=lost_at)


def test_lose_all_volumes(at: Release) -> None:
    make_claim(at, "backups")
    at.install(3, {"backup": {"url": "file:///backup", "existingClaim": "backups"}})
    until_backed_up(at)
    # Most writes are then in the log alone.
    time.sleep(2.5 * LOG_INTERVAL_SECONDS)
    first, load, at.load = at.cluster_id, at.load, None

    with faults.unschedulable(at, 0, 1, 2):
        at.wipe(0, 1, 2)
        load.stop()
    lost_at = max(load.last_acknowledged)
    until(lambda: all(f"freshStart to {first:x}" in at.pod(it).logs("core") for it in range(3)), "the pods wait")
    assert not any((at.disk(it) / "data" / "IDENTITY").exists() for it in range(3)), "a pod has made data"

    with at.step("the manual's steps with `restore.*`"):
        restore(at, first, "first")
    seconds = keep_restored_calls(at, load, lost_at)
    print(f"lose_all_volumes: the writes of the last {seconds:.1f} s are missing", flush=True)
    assert seconds <= LOG_INTERVAL_SECONDS + UPLOAD_SECONDS
    assert at.ask(0, "get", "a")["header"]["revision"] > BUMP
    second = at.cluster_id
    until_backed_up(at)

    with at.step("the job of `backup.verify`"):
        follow_page(at, "kubectl create job proof")
    until(lambda: sidecar_metric(at, "metastore_backup_last_verified_timestamp_seconds"), "the pods know the proof")

    at.wipe(0, 1, 2)
    until(lambda: "has been used" in at.pod(0).logs("core"), "pod 0 refuses the token")
    until(lambda: all("restores" in at.pod(it).logs("core") for it in (1, 2)), "the other pods wait")
    assert not any(it.is_ready for it in at.pods().values()), "a pod is ready without data"
    assert not any((at.disk(it) / "data" / "IDENTITY").exists() for it in range(3)), "a pod has made data"
    with at.step("all volumes are lost again, and the token is refused; the steps with a new one"):
        restore(at, second, "second")
    at.load = load
