"""Three members of etcd, and three of a standby that follows them. Every port requires TLS and a client certificate."""

import base64
import json
import os
import re
import ssl
from pathlib import Path

from framework.commands import command
from framework.core import Ended
from framework.ports import free_port
from framework.waiting import until

from kubernetes.apiserver.certificates import Certificates
from kubernetes.apiserver.members import COUNT, USER, Member, Members


def store_keys(directory: Path) -> Certificates:
    """One CA signs for both stores, so that only `--etcd-servers` changes at an API server."""
    keys = Certificates(directory)
    keys.sign("member", "/CN=member", "subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth")
    for name in ("root", USER):
        keys.sign(name, f"/CN={name}", "extendedKeyUsage=clientAuth")
    return keys


def tls_settings(keys: Certificates, prefix: str, name: str) -> dict[str, object]:
    files = {"CERT_FILE": f"{name}.crt", "KEY_FILE": f"{name}.key", "TRUSTED_CA_FILE": "ca.crt"}
    return {prefix + setting: keys / file for setting, file in files.items()}


class EtcdMember(Member):
    def start(self) -> None:
        own = {name.replace("METASTORE_", "ETCD_"): value for name, value in self.environment.items()}
        self.environment = own | {
            "ETCD_ADVERTISE_CLIENT_URLS": self.url,
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": own["ETCD_LISTEN_PEER_URLS"],
        }
        super().start()


class Store(Members):
    """Unlike `Members`, it has no users, and does not wait until it is ready."""

    def __init__(self, kind: type[Member], program: Path, directory: Path, keys: Certificates, settings: dict) -> None:
        directory.mkdir()
        self.keys = keys
        peers = {f"{directory.name}-{number}": f"https://127.0.0.1:{free_port()}" for number in range(COUNT)}
        listed = ",".join(f"{name}={url}" for name, url in peers.items())
        for prefix in ("", "PEER_"):
            settings = settings | tls_settings(keys, prefix, "member") | {f"{prefix}CLIENT_CERT_AUTH": "true"}
        tls = ssl.create_default_context(cafile=keys / "ca.crt")
        tls.load_cert_chain(keys / "root.crt", keys / "root.key")
        self.all = [kind(program, directory, name, listed, url, settings, tls) for name, url in peers.items()]

    def ask(self, *words: str) -> dict:
        done = self.etcdctl("root", *words, "--write-out=json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def wait_for_voters(self) -> None:
        def is_complete() -> bool:
            if ended := [it.log.name for it in self.all if it.process.poll() is not None]:
                raise Ended(f"members have exited; see {ended}")
            if not all(it.read("/readyz") for it in self.all):
                return False
            return sum(not it.get("isLearner") for it in self.ask("member", "list")["members"]) == COUNT

        until(is_complete, f"{self.urls} has {COUNT} voters that are ready")

    def revision(self) -> int:
        return self.ask("get", "/")["header"]["revision"]

    def compacted(self) -> int:
        """The lowest compacted revision among the members."""
        pattern = r"^etcd_debugging_mvcc_compact_revision (\S+)$"
        found = [re.search(pattern, it.read("/metrics"), re.MULTILINE) for it in self.all]
        return min(int(float(it[1])) if it else 0 for it in found)

    def versions(self, prefix: str) -> dict[str, int]:
        """The last revision of each key, by its name without the prefix."""
        rows = self.ask("get", prefix, "--prefix", "--keys-only").get("kvs", [])
        return {base64.b64decode(it["key"]).decode().removeprefix(prefix): it["mod_revision"] for it in rows}


class Etcd(Store):
    def __init__(self, directory: Path, keys: Certificates) -> None:
        super().__init__(EtcdMember, Path(os.environ["METASTORE_ETCDCTL_DIR"]) / "etcd", directory, keys, {})


class Standby(Store):
    """Its members start empty, and make the first copy by themselves."""

    def __init__(self, directory: Path, source: Store) -> None:
        settings = {"FOLLOW": source.urls, "FOLLOW_FORWARD": "true"} | tls_settings(source.keys, "FOLLOW_", "root")
        super().__init__(Member, Path(os.environ["METASTORE_CORE_BIN"]), directory, source.keys, settings)

    def take_over(self, member: Member, cluster_id: int, saved: Path) -> None:
        for words in (["--check"], ["--cluster-id", f"{cluster_id:x}", "--save-to", saved]):
            command(member.binary, "take-over", *words, variables=member.environment)
