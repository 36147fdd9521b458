"""One host that runs etcd or metastore at the same URL."""

import contextlib
import os
import subprocess
import urllib.request
from pathlib import Path

from kubernetes.apiserver.control_plane import free_port
from kubernetes.apiserver.workloads import until

SECONDS = 60


class Host:
    """`directory` stands for /var/lib. `programs` has both programs of metastore, `tools` those of etcd."""

    def __init__(self, directory: Path, programs: Path, tools: Path) -> None:
        directory.mkdir()
        self.directory, self.url = directory, f"http://127.0.0.1:{free_port()}"
        self.backups = directory / "backups"
        self.running: dict[str, subprocess.Popen] = {}
        peer = f"http://127.0.0.1:{free_port()}"
        self.environment = {"PATH": f"{programs}:{tools}:{os.environ['PATH']}"}
        ours = {
            "METASTORE_DATA_DIR": str(directory / "metastore"),
            "METASTORE_LISTEN_CLIENT_URLS": self.url,
            "METASTORE_SIDECAR_LISTEN": f"127.0.0.1:{free_port()}",
            "METASTORE_BACKUP_URL": f"file://{self.backups}",
            "METASTORE_BACKUP_LOG_INTERVAL": "0",
        }
        etcd = {
            "ETCD_DATA_DIR": str(directory / "etcd"),
            "ETCD_LISTEN_CLIENT_URLS": self.url,
            "ETCD_ADVERTISE_CLIENT_URLS": self.url,
            "ETCD_LISTEN_PEER_URLS": peer,
        }
        self.units = {"etcd": etcd, "metastore-core": ours, "metastore-sidecar": ours}

    def start(self, *units: str) -> None:
        for unit in units:
            with open(self.directory / f"{unit}.log", "ab") as log:
                variables = self.environment | self.units[unit]
                self.running[unit] = subprocess.Popen([unit], stdout=log, stderr=log, env=variables)
        until(self.is_ready, SECONDS, f"{units} is not ready")

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError), urllib.request.urlopen(f"{self.url}/readyz", timeout=2):
            return True
        return False

    def stop(self, *units: str) -> None:
        for unit in units:
            process = self.running.pop(unit)
            process.terminate()
            process.wait(SECONDS)

    def run(self, line: str, unit: str = "") -> str:
        """Runs a command, with the settings of a unit if one is named."""
        variables = self.environment | self.units.get(unit, {})
        done = subprocess.run(line, shell=True, capture_output=True, text=True, timeout=SECONDS, env=variables)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout

    def logs(self) -> str:
        logs = sorted(self.directory.glob("*.log"))
        return "\n".join(f"--- {it.name}\n{it.read_text(errors='replace')[-3000:]}" for it in logs)

    def close(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()
