#!/usr/bin/env python3
"""Quotas fill under an API server, and `undo` brings back objects that were deleted through it.

Run by tests/kubernetes/pod/run --accidents, which names the programs. METASTORE_ACCIDENTS_LONG=1 runs each procedure
of the manual ten times, and keeps a tenant above its quota for five minutes.
"""

import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from kubernetes.apiserver import flood, procedures, stories, tenant, undo
from kubernetes.apiserver.backed_up import BackedUp
from kubernetes.apiserver.controlled import Controlled
from kubernetes.apiserver.live_move import running
from kubernetes.apiserver.stores import Store

WITH_HISTORY = [
    flood.events_fill_their_quota,
    undo.maps_from_history,
    undo.maps_from_a_backup,
    undo.namespace_from_history,
]
OF_THE_MANUAL = [
    procedures.beside_the_controller_manager,
    procedures.with_the_lease_taken,
    procedures.namespace_named_like_a_resource,
    procedures.from_a_snapshot,
    procedures.from_history,
]
OF_A_TENANT = [tenant.events_fill_a_nested_quota, tenant.slightly_above_its_quota, tenant.far_above_its_quota]


def tell(told: list[Callable], start_store: Callable[[Path], Store], flags: dict[str, str]) -> None:
    """Runs the stories on a new store and control plane. `flags` are those of the API server."""
    programs = Path(os.environ["METASTORE_KUBERNETES_DIR"])
    with (
        tempfile.TemporaryDirectory(prefix="metastore-accidents.") as directory,
        running(start_store(Path(directory))) as store,
        running(Controlled(Path(directory) / "server", programs, store, flags)) as server,
    ):
        store.wait_for_voters()
        server.start_on(store)
        server.start_controllers()
        at = stories.Cluster(None, server, 0)
        stories.boot(at)
        for story in told:
            begun = time.monotonic()
            said = story(at, store)
            print(f"== {story.__name__}, {time.monotonic() - begun:.0f} s\n  well: {said}", flush=True)
        assert all(it.poll() is None for it in server.running.values()), "a program of Kubernetes has ended"


def main() -> None:
    tell(WITH_HISTORY, lambda it: BackedUp(it, flood.SETTINGS), {})
    tell(OF_THE_MANUAL, lambda it: BackedUp(it, {}), {})
    tell([procedures.from_backups], lambda it: BackedUp(it, {}), {"etcd-compaction-interval": "5s"})
    tell(OF_A_TENANT, tenant.Shared, tenant.FLAGS)
    print("all stories went well")


if __name__ == "__main__":
    main()
