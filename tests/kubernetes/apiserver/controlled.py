"""A kube-apiserver with a kube-controller-manager that stops and starts separately."""

from pathlib import Path

from framework.waiting import until

from kubernetes.apiserver.api_server import ApiServer
from kubernetes.apiserver.members import Members

CONTROLLERS = "kube-controller-manager"
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{CONTROLLERS}"


class Controlled(ApiServer):
    """Unless `flags` say otherwise, it neither compacts nor lets Events expire."""

    def __init__(self, directory: Path, programs: Path, store: Members, flags: dict[str, str] | None = None) -> None:
        super().__init__(directory, programs, store)
        self.flags = {"etcd-compaction-interval": "0", "event-ttl": "1h"} | (flags or {})

    def of_api_server(self) -> dict:
        return super().of_api_server() | self.flags

    def start_controllers(self) -> None:
        self.run(CONTROLLERS, self.of_controller_manager())

    def stop_controllers(self) -> None:
        """Also releases the Lease, so that the next controller manager does not wait 15 seconds for it to expire."""
        until(lambda: self.api.get(LEASE), "the controller manager has its Lease")
        process = self.running.pop(CONTROLLERS)
        process.terminate()
        process.wait()
        self.api.patch(LEASE, {"spec": {"holderIdentity": ""}})

    def has_controllers(self) -> bool:
        return self.running[CONTROLLERS].poll() is None

    def logs(self) -> str:
        return "\n".join(f"--- {name}\n{self.log(name)}" for name in self.running)
