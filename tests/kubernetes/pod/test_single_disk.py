"""One member: its volume and its memory."""

import os
import time
from pathlib import Path

import pytest
from framework.commands import Failed
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import no_restart
from kubernetes.pod.harness.fill import fill, fill_with_leases
from kubernetes.pod.harness.pods import Container
from kubernetes.pod.harness.release import OPEN, Release
from kubernetes.pod.node.volumes import quantity
from kubernetes.pod.test_single import kill, serving

BALLAST_BYTES = 128 << 20
KEYS = 1_000_000


def has_ballast(disk: Path) -> bool:
    """Core makes it some seconds after the start, if there is space."""
    return sum(it.stat().st_blocks * 512 for it in disk.glob("data/ballast/*")) >= BALLAST_BYTES


def has_alarm(at: Release) -> bool:
    return "NOSPACE" in at.etcdctl(0, "alarm", "list")


def count(at: Release, prefix: str) -> int:
    return at.ask(0, "get", "--prefix", prefix, "--limit=1").get("count", 0)


def nearly_full(at: Release) -> Path:
    """Another program fills the volume of a member with the key `kept`, until 4 % are free."""
    disk = at.disk()
    faults.fill_disk(disk / "filler-1", 0.04)
    until(lambda: has_alarm(at), "core raises the alarm")
    return disk


def with_ballast(at: Release) -> None:
    serving(at)
    at.ask(0, "put", "kept", "1")
    until(lambda: has_ballast(at.disk()), "core has its ballast")


def still_answers(at: Release) -> None:
    """Puts are refused, and reads and deletes are served."""

    def is_refused() -> bool:
        try:
            at.etcdctl(0, "put", "refused", "1")
        except Failed as refused:
            return "database space exceeded" in str(refused)
        return False

    until(is_refused, "a put is refused for lack of space")
    assert at.ask(0, "get", "kept")["count"] == 1
    at.ask(0, "del", "another")


def stays_ready(at: Release) -> None:
    with no_restart(at, 0):
        still_answers(at)
        # Longer than the three probes that make a pod not ready.
        time.sleep(7)
        at.settle()


def free(at: Release) -> None:
    for file in at.disk().glob("filler-*"):
        file.unlink()
    until(lambda: not has_alarm(at), "the alarm is cleared")


def test_disk_full(at: Release) -> None:
    with_ballast(at)
    with at.step("another program fills the volume to 4 %, core is killed, and the space comes back"):
        disk = nearly_full(at)
        # The next write frees it.
        deleted = "the ballast was deleted"
        until(lambda: at.etcdctl(0, "del", "another") and deleted in at.pod().logs("core"), deleted)
        faults.fill_disk(disk / "filler-2", 0.04)
        stays_ready(at)
        kill(at.pod()["core"])
        at.settle()
        still_answers(at)
        free(at)


def test_disk_full_to_the_last_byte(at: Release) -> None:
    with_ballast(at)
    pod, tables = at.pod(), set(at.disk().rglob("*.sst"))
    with at.step("another program takes every byte, core is killed, and the space comes back"):
        disk = nearly_full(at)
        # Core flushes its rows when the disk becomes low. If that flush found no space, core would end.
        until(lambda: set(disk.rglob("*.sst")) - tables, "core flushes")
        at.settle()
        faults.fill_disk(disk / "filler-2", 0)
        stays_ready(at)
        kill(pod["core"])
        # RocksDB writes a table when it opens, for which there may be no space.
        until(lambda: len(pod["core"].exits) >= 3 or pod.is_ready, "core opens, or says why it cannot")
        ends = pod["core"].exits[1:]
        assert set(ends) <= {74} and (not ends or "full disk: " in pod.logs("core")), ends
        free(at)


def test_volume_lost(at: Release) -> None:
    serving(at)
    lost = f"{at.cluster_id:x}"
    load, at.load, at.cluster_id = at.load, None, None
    load.stop()
    assert at.stored_writes(0, load) >= load.acknowledged() != set()
    at.wipe(0, force=False)
    until(lambda: f"freshStart to {lost}" in at.pod().logs("core"), "the pod names the remedy")
    with at.step("the only member's claim and pod are deleted; with `freshStart`, the store is empty"):
        at.apply({"freshStart": lost})
    assert count(at, "") == 0 and at.ask(0, "get", "a")["header"]["revision"] == 1
    assert not at.stored_writes(0, load)


def working_set(container: Container) -> int:
    """Bytes, as kubelet computes them: the cgroup's memory without inactive file cache."""
    stat = dict(line.split() for line in container.memory("memory.stat", "memory.stat").splitlines())
    inactive = stat.get("total_inactive_file") or stat["inactive_file"]
    return int(container.memory("memory.usage_in_bytes", "memory.current")) - int(inactive)


def test_memory(at: Release) -> None:
    def check(when: str) -> None:
        for name, container in at.pod().containers.items():
            used, asked = working_set(container), quantity(container.spec["resources"]["requests"]["memory"])
            assert used <= asked, f"{when}, {name} takes {used >> 20} MiB and asks for {asked >> 20}"

    at.values = OPEN
    at.apply({})
    at.settle()
    check("idle")
    fill(at.pod().address, KEYS, 256)
    check("filled")
    assert count(at, "fill/") == KEYS
    at.ask(0, "get", "--prefix", "fill/", "--limit=10000", "--keys-only")
    check("after a read")
    with at.step(f"`kill -9` of core with {KEYS:,} keys, within the memory that the chart asks for"):
        kill(at.pod()["core"])
    check("restarted")


def vanished(at: Release, size: int, volume: str) -> None:
    def has_room() -> bool:
        stat = os.statvfs(disk)
        return stat.f_bavail / stat.f_blocks > 0.24

    pod, disk = serving(at, {"persistence": {"size": volume}}), at.disk()
    until(lambda: has_ballast(disk), "core has its ballast")
    keys = fill_with_leases(pod.address, size, range(1, 1001), 30, has_room)
    with (
        no_restart(at, 0),
        at.step(f"the leases of {keys:,} values of {size:,} B expire on a volume that is 76 % full"),
    ):
        until(lambda: count(at, "leased/") == 0, "the keys are gone", 1800)
        until(lambda: not has_alarm(at), "the alarm is cleared")


@pytest.mark.extended
@pytest.mark.named
def test_vanished_large(at: Release) -> None:
    vanished(at, 1 << 20, "2Gi")


@pytest.mark.extended
@pytest.mark.named
def test_vanished_small(at: Release) -> None:
    """A delete copies values of this size."""
    vanished(at, 100, "1Gi")
