"""The control plane that all scenarios share. It stores its objects in etcd, so no scenario can disturb it."""

import os
from pathlib import Path

from cluster.control_plane import ControlPlane, free_port
from kubelet.node import GATEWAY

CONTROLLERS = [
    "statefulset",
    "disruption",
    "job",
    "endpointslice",
    "garbagecollector",
    "serviceaccount",
    "root-ca-cert-publisher",
    "persistentvolume-binder",
    "pvc-protection",
]


class Plane(ControlPlane):
    """It listens on the pods' bridge, where sidecars reach it."""

    def __init__(self, directory: Path) -> None:
        programs = Path(os.environ["METASTORE_KUBERNETES_DIR"])
        super().__init__(directory, programs, f"http://127.0.0.1:{free_port()}", GATEWAY)

    def start(self) -> float:
        flags = {
            "data-dir": self.directory / "etcd",
            "listen-client-urls": self.store,
            "advertise-client-urls": self.store,
            "listen-peer-urls": f"http://127.0.0.1:{free_port()}",
            "unsafe-no-fsync": "true",
        }
        self.run("etcd", flags, Path(os.environ["METASTORE_ETCDCTL_DIR"]))
        self.kubeconfig()
        return super().start()

    def of_api_server(self) -> dict:
        return super().of_api_server() | {"etcd-compaction-interval": "5m"}

    def of_controller_manager(self) -> dict:
        own = {"controllers": ",".join(CONTROLLERS), "leader-elect": "false", "pvclaimbinder-sync-period": "1s"}
        return super().of_controller_manager() | own

    def close(self) -> None:
        """Nothing here is worth a graceful stop, for which the API server would wait for etcd."""
        for process in self.running.values():
            process.kill()
            process.wait()
