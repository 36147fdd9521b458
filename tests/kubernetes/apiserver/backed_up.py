"""Three members of metastore with TLS, whose sidecars store backups and the log in one directory."""

import json
import os
import subprocess
from pathlib import Path

from framework.commands import Failed, command
from framework.ports import free_port
from framework.waiting import until

from kubernetes.apiserver.members import Member
from kubernetes.apiserver.stores import Store, store_keys


class BackedUp(Store):
    def __init__(self, directory: Path, settings: dict[str, str]) -> None:
        core = Path(os.environ["METASTORE_CORE_BIN"])
        self.sidecar = core.with_name("metastore-sidecar")
        self.backups = (directory / "backups").as_uri()
        super().__init__(Member, core, directory / "member", store_keys(directory / "keys"), settings)
        self.sidecars = [self.start_sidecar(it) for it in self.all]

    def start_sidecar(self, member: Member) -> subprocess.Popen[bytes]:
        # With these settings, core's first start would wait for the sidecar.
        member.environment |= {"METASTORE_BACKUP_URL": self.backups, "METASTORE_BACKUP_LOG_INTERVAL": "1s"}
        member.environment["METASTORE_SIDECAR_LISTEN"] = f"127.0.0.1:{free_port()}"
        with member.log.open("ab") as log:
            return subprocess.Popen(
                [self.sidecar], env=member.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def follower(self) -> Member:
        return next(it for it in self.all if not it.leads())

    def try_undo(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Runs the command beside a follower."""
        member = self.follower()
        line = [member.binary, "undo", *map(str, words), "--json"]
        return subprocess.run(line, capture_output=True, text=True, timeout=300, env=member.environment)

    def undo(self, *words: object) -> dict:
        done = self.try_undo(*words)
        if done.returncode:
            raise Failed(f"undo has exited with {done.returncode}: {done.stderr}{done.stdout}")
        return json.loads(done.stdout)

    def compact(self) -> int:
        """Removes all history, and returns the revision."""
        revision = self.revision()
        done = self.etcdctl("root", "compact", str(revision))
        assert done.returncode == 0, done.stderr
        until(lambda: self.compacted() >= revision, "each member has compacted the history")
        return revision

    def save_snapshot(self, file: Path) -> None:
        program = Path(os.environ["METASTORE_ETCDCTL_DIR"]) / "etcdctl"
        files = {"cacert": "ca.crt", "cert": "root.crt", "key": "root.key"}
        flags = [f"--{flag}={self.keys / name}" for flag, name in files.items()]
        command(program, f"--endpoints={self.follower().url}", *flags, "snapshot", "save", file)

    def wait_for_backup(self, revision: int) -> None:
        """Waits until the sidecars have stored a backup and a log that reach the revision."""

        def reaches() -> bool:
            listed = command(self.sidecar, "backups", "--json", variables=self.all[0].environment)
            spans = [it for cluster in json.loads(listed)["clusters"] for it in cluster["restorable"]]
            return any(it["to_revision"] >= revision for it in spans)

        until(reaches, f"revision {revision} can be restored")

    def close(self) -> None:
        for process in self.sidecars:
            process.kill()
            process.wait()
        super().close()
