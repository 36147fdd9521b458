"""Processes, pods, networks and volumes of three members fail."""

import contextlib
import shutil
import signal
import time
from pathlib import Path

import pytest
from framework.commands import command
from framework.core import Core
from framework.pages import Page
from framework.waiting import throughout, until

from kubernetes.apiserver.api import Refused
from kubernetes.pod.harness import faults, manual
from kubernetes.pod.harness.checks import fails, no_restart, same_members
from kubernetes.pod.harness.etcdctl import etcdctl
from kubernetes.pod.harness.pods import Pod
from kubernetes.pod.harness.release import Release
from kubernetes.pod.node.volumes import IN_MEMORY
from kubernetes.pod.test_single_disk import has_ballast

pytestmark = pytest.mark.extended

QUOTA = "etcd_server_quota_backend_bytes"


def kill_the_leader(at: Release) -> None:
    core = at.pod(at.leader())["core"]
    starts = core.starts
    with same_members(at), at.step("`kill -9` of the leader's core"):
        core.signal(signal.SIGKILL)
        until(lambda: core.starts > starts, "core is restarted")


def lose_a_volume(at: Release, title: str, force: bool) -> None:
    before, leader = at.members(), at.leader()
    with at.step(title):
        at.wipe(leader, force=force)
    assert {name for name, _ in at.members().items() - before.items()} == {at.pod_name(leader)}


def test_install_three(at: Release) -> None:
    with at.step("`helm install` with three members"):
        at.apply({"replicaCount": 3})
    assert all(it.starts == 1 for pod in at.pods().values() for it in pod.containers.values()), "a container restarted"
    at.start_load()
    with at.step("`helm test`"):
        at.test()


def test_kill_leader(at: Release) -> None:
    at.install()
    kill_the_leader(at)


def test_wipe_volume(at: Release) -> None:
    at.install()
    lose_a_volume(at, "the leader's pod and volume are lost", force=True)


def test_hang_core(at: Release) -> None:
    at.install()
    pod = at.pod(at.leader())
    with same_members(at), no_restart(at, 0, 1, 2), at.step("the leader's core hangs until its clients have left"):
        pod["core"].signal(signal.SIGSTOP)
        until(lambda: not pod.is_ready, "the pod is not ready")
        at.writes_go_on()
        pod["core"].signal(signal.SIGCONT)


def test_evict(at: Release) -> None:
    def is_evicted(pod: Pod) -> bool:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
        try:
            at.api.post(f"{at.namespace.path}/pods/{pod.name}/eviction", eviction)
        except Refused as refused:
            if "disruption budget" not in refused.message:
                raise
            return False
        return True

    at.install()
    leader = at.leader()
    first, second = at.pod(leader), at.pod((leader + 1) % 3)
    with same_members(at), at.step("the leader is evicted; a second eviction waits for the budget"):
        until(lambda: is_evicted(first), "the budget allows an eviction")
        assert not is_evicted(second), "the budget allows two evictions"
        until(lambda: is_evicted(second), "the budget allows the second eviction")
        until(lambda: second.deleted, "the second pod ends")
        assert at.pod(leader) is not first and at.pod(leader).was_ready(second.deleted)


def test_first_pod_loses_volume(at: Release) -> None:
    at.install(1)
    at.scale(3)
    at.settle()
    with at.step("one member is installed and scaled to three; pod 0 loses its volume"):
        at.wipe(0)


def test_delete_all(at: Release) -> None:
    at.install()
    for force in (False, True):
        with same_members(at), at.step("all pods are deleted at once" + (", by force" if force else "")):
            at.delete(0, 1, 2, force=force)


def test_cut_off(at: Release) -> None:
    at.install()
    leader = at.leader()
    pod = at.pod(leader)
    title = "the leader is cut off from its peers for 20 s or more"
    with same_members(at), no_restart(at, 0, 1, 2), at.step(title), faults.cut_off(at, leader):
        time.sleep(20)
        until(lambda: not pod.is_ready, "the pod is not ready")
        at.leader(but=leader)
        serves_new_clients(at)


def serves_new_clients(at: Release) -> None:
    """A client that is connected to a pod without a quorum stays there, so only a new one is sure to be served."""
    until(lambda: etcdctl(at.service_address(), "put", "new", "client"), "the Service accepts a write")


def test_full_disk(at: Release) -> None:
    at.install()
    leader = at.leader()
    pod, disk = at.pod(leader), at.disk(leader)
    # Core would make its ballast in the space that is left.
    until(lambda: has_ballast(disk), "core has its ballast")
    with same_members(at), at.step("the leader's disk is full until its clients have left"):
        faults.fill_disk(disk / "filler", 0.02)
        until(lambda: not pod.is_ready, "the pod is not ready")
        at.leader(but=leader)
        at.writes_go_on()
        (disk / "filler").unlink()


def test_grow_volume(at: Release) -> None:
    # A tmpfs grows without CAP_SYS_RESOURCE, which a mounted ext4 needs. Its pages count as the container's memory.
    at.install(3, {"persistence": {"storageClass": IN_MEMORY}, "core": {"ballastBytes": "16MiB"}})
    quota = until(lambda: at.metric(0, QUOTA), "core has a quota")
    with no_restart(at, 0, 1, 2), at.step("the volumes grow to twice their size"):
        for ordinal in range(3):
            command("mount", "-o", "remount,size=2g", at.disk(ordinal))
        until(lambda: all(at.metric(it, QUOTA) > 1.9 * quota for it in range(3)), "each quota has doubled")


def test_damaged_log(at: Release) -> None:
    at.install()
    before = at.members()
    with at.step("the Raft log of a stopped member is damaged"), faults.down(at, 1):
        with open(min(at.disk(1).glob("data/log/*.log")), "r+b") as segment:
            # In the first record, which later ones show to have been durable.
            segment.seek(80)
            segment.write(b"damage" * 8)
    assert {name for name, _ in at.members().items() - before.items()} == {at.pod_name(1)}
    until(lambda: at.metric(1, "metastore_data_set_aside_timestamp_seconds"), "the metric of the alert is set")
    at.kubectl("exec", at.pod_name(1), "--container=core", "--", "/usr/local/bin/metastore-core", "delete-set-aside")
    until(lambda: at.metric(1, "metastore_data_set_aside_timestamp_seconds") == 0, "the alert ends")


def test_lose_majority(at: Release) -> None:
    at.install()
    # Only the leader is sure to have every acknowledged write.
    at.move_leader(1)
    with at.step("two of three volumes are lost; `recoverFrom` 20 s later"):
        for ordinal in (0, 2):
            at.pod(ordinal)["core"].signal(signal.SIGSTOP)
        at.wipe(0, 2)
        until(lambda: all(at.pod(it)["core"].starts for it in (0, 2)), "both pods run again")
        until(lambda: not at.pod(1).is_ready, "the survivor is not ready")
        throughout(20, lambda: not any(it.is_ready for it in at.pods().values()), "no pod is ready without a quorum")
        at.apply({"recoverFrom": at.pod_name(1)})
    with same_members(at), at.step("the survivor restarts while the value is still set"):
        at.delete(1)
    with no_restart(at, 0, 1, 2), at.step("the value is removed"):
        at.apply({"recoverFrom": ""})


def test_lost_pods_return(at: Release) -> None:
    """Follows docs/operations/recovery.md. The lost pods' volumes are intact, and have a write that pod 0 lacks."""
    at.apply({"replicaCount": 3})
    at.settle()
    lost_volume = at.disk(1)
    with at.step("two pods return after `recoverFrom`, while the survivor is down"), contextlib.ExitStack() as lost:
        with faults.down(at, 0):
            at.ask(1, "put", "newer", "only on the lost volumes")
            lost.enter_context(faults.unschedulable(at, 1, 2))
            at.delete(1, 2)
        until(lambda: at.pod(0)["core"].starts, "the survivor runs")
        for block in Page("operations/recovery.md").blocks("When most volumes are lost"):
            manual.run(at, block)
        at.ask(0, "put", "recovered", "only on the survivor")
        with faults.down(at, 0):
            lost.close()
            until(lambda: all(at.pod(it)["core"].starts for it in (1, 2)), "the lost pods run again")
            # It outlasts the cache of the cluster's DNS.
            throughout(45, lambda: not any(it.is_ready for it in at.pods().values()), "no pod is ready")
            for ordinal in (1, 2):
                fails(lambda ordinal=ordinal: at.etcdctl(ordinal, "put", "second", "store"))
    for ordinal in range(3):
        assert at.etcdctl(ordinal, "get", "", "--prefix", "--keys-only").split() == ["recovered"]
    at.namespace.run("metastore-core", "restore", lost_volume / "data", "--data-dir", at.directory / "data")
    with Core(Path(shutil.which("metastore-core")), at.directory) as dropped:
        assert "only on the lost volumes" in command("etcdctl", f"--endpoints={dropped.url}", "get", "newer")
