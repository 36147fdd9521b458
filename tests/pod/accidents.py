#!/usr/bin/env python3
"""Events flood their quota under an API server, and `undo` brings back objects that were deleted through it.

Run by tests/pod/run --accidents, which names the programs.
"""

import os
import tempfile
import time
from pathlib import Path

from cluster import flood, stories, undo
from cluster.api_server import ApiServer
from cluster.backed_up import BackedUp
from cluster.live_move import running

CONTROLLERS = "kube-controller-manager"
TOLD = [flood.events_fill_their_quota, undo.maps_from_history, undo.maps_from_a_backup, undo.namespace_from_history]


class KeepingServer(ApiServer):
    """It neither compacts nor lets Events expire, so that only a story removes history or frees space."""

    def of_api_server(self) -> dict:
        return super().of_api_server() | {"etcd-compaction-interval": "0", "event-ttl": "1h"}

    def logs(self) -> str:
        return "\n".join(f"--- {name}\n{self.log(name)}" for name in self.running)


def main() -> None:
    programs = Path(os.environ["METASTORE_KUBERNETES_DIR"])
    with (
        tempfile.TemporaryDirectory(prefix="metastore-accidents.") as directory,
        running(BackedUp(Path(directory), flood.SETTINGS)) as store,
        running(KeepingServer(Path(directory) / "server", programs, store)) as server,
    ):
        store.wait_for_voters()
        server.start_on(store)
        server.run(CONTROLLERS, server.of_controller_manager())
        at = stories.Cluster(None, server, 0)
        stories.boot(at)
        for story in TOLD:
            begun = time.monotonic()
            said = story(at, store)
            print(f"== {story.__name__}, {time.monotonic() - begun:.0f} s\n  well: {said}", flush=True)
        assert all(it.poll() is None for it in server.running.values()), "a program of Kubernetes has ended"
    print("all stories went well")


if __name__ == "__main__":
    main()
