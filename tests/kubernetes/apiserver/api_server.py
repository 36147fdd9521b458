"""A kube-apiserver without a controller manager, which can restart on another store."""

import contextlib
import re
from pathlib import Path

from framework.core import Ended
from framework.waiting import until

from kubernetes.apiserver.members import Members, PlaneOnMembers

PROGRAM = "kube-apiserver"


class ApiServer(PlaneOnMembers):
    """Clients use it while `is_offered`, like those of a load balancer that notices a shutdown late."""

    def __init__(self, directory: Path, programs: Path, store: Members) -> None:
        super().__init__(directory, programs, store)
        self.name, self.is_offered = directory.name, False

    def of_api_server(self) -> dict:
        # Open watches would otherwise delay the shutdown by a minute.
        return super().of_api_server() | {"shutdown-watch-termination-grace-period": "2s"}

    def start_on(self, store: Members) -> None:
        """Stops the server first if it runs."""
        self.close()
        self.is_offered, self.store = False, store.urls
        self.run(PROGRAM, self.of_api_server())
        until(self.is_ready, f"{self.name} is ready")
        self.is_offered = True

    def is_ready(self) -> bool:
        if self.running[PROGRAM].poll() is not None:
            raise Ended(f"{self.name} has exited")
        self.check("/readyz")
        return True

    def cache_lists(self) -> dict[str, int]:
        """How often the watch cache of each resource has listed the store."""
        with contextlib.closing(self.api.connect(60)) as connection:
            connection.request("GET", "/metrics")
            metrics = connection.getresponse().read().decode()
        found = re.findall(r"^apiserver_watch_cache_initializations_total\{(.*)\} (\d+)$", metrics, re.MULTILINE)
        assert any('"configmaps"' in labels for labels, _ in found), f"{self.name} does not count its caches' lists"
        return {labels: int(count) for labels, count in found}

    def logs(self) -> str:
        return f"--- {self.name}\n{self.log(PROGRAM) if self.running else ''}"
