"""The first process of the node: python -m kubernetes.pod.node.init STATE ARCHIVES FAMILY. It ends if a daemon does."""

import os
import shutil
import sys
from pathlib import Path

from framework.core import Core
from framework.waiting import until

from kubernetes.pod.node import control_plane, dns, images, mounts, network, paths, volumes, worker
from kubernetes.pod.node.daemons import Daemons


def main(state: Path, archives: Path, family: str) -> None:
    # The host closes it when the cgroups are arranged.
    sys.stdin.read()
    mounts.isolate(state)
    stacks = network.create(family)
    (paths.HOME / "bin").mkdir()
    (paths.HOME / "bin/helm").symlink_to(shutil.which("helm4") or "helm4")

    daemons = Daemons()
    worker.start_runtime(daemons, stacks)
    with Core(images.extract_core(archives), paths.HOME / "store") as store:
        (paths.LOGS / "store.log").symlink_to(os.path.relpath(store.log, paths.LOGS))
        control_plane.start_api_server(daemons, stacks, store.url)
        images.load_helpers()
        images.load(archives, images.chart_tag(), images.NEXT)
        api = control_plane.start_controllers(daemons)
        worker.start_kubelet(daemons, stacks, api)
        dns.start(daemons, stacks, api)
        provisioner = volumes.Provisioner(api)
        daemons.until(lambda: worker.is_schedulable(api), "the node is ready")
        daemons.until(dns.answers, "the cluster's DNS answers at its Service")
        daemons.until(lambda: control_plane.accepts_pods(api, "default"), "the controllers run")
        paths.READY.touch()
        while True:
            daemons.check()
            until(provisioner.work, "the claims have volumes")


def reap(child: int) -> int:
    """As process 1, adopts the orphans of the namespace until its own child ends."""
    while (ended := os.wait())[0] != child:
        pass
    return os.waitstatus_to_exitcode(ended[1])


if __name__ == "__main__":
    if child := os.fork():
        sys.exit(reap(child))
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3])
