"""Three members of metastore on loopback, as processes, and what may happen to one of them.

Both ports have TLS and demand certificates, each of a CA of its own. Auth is on, and a client's CommonName is its user.
"""

import contextlib
import os
import secrets
import shutil
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

from kubernetes.apiserver.certificates import Certificates
from kubernetes.apiserver.control_plane import ControlPlane, free_port

COUNT = 3
READY_SECONDS = 60
USER = "kube-apiserver"


class Member:
    def __init__(self, binary: Path, directory: Path, name: str, listed: str, peer: str, security: dict, tls: ssl.SSLContext):
        self.data, self.log = directory / name, directory / f"{name}.log"
        self.url = f"https://127.0.0.1:{free_port()}"
        self.binary, self.tls = binary, tls
        own = {"NAME": name, "DATA_DIR": self.data, "LISTEN_CLIENT_URLS": self.url, "LISTEN_PEER_URLS": peer, "INITIAL_CLUSTER": listed}
        self.environment = {"PATH": os.environ["PATH"], **{f"METASTORE_{key}": str(value) for key, value in (own | security).items()}}
        self.start()

    def start(self) -> None:
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen([self.binary], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def read(self, path: str) -> str:
        with contextlib.suppress(OSError), urllib.request.urlopen(self.url + path, timeout=2, context=self.tls) as answer:
            return answer.read().decode()
        return ""

    def leads(self) -> bool:
        return "\netcd_server_is_leader 1\n" in self.read("/metrics")


class Members:
    def __init__(self, binary: Path, directory: Path):
        directory.mkdir(parents=True)
        peers = {f"m{number}": f"https://127.0.0.1:{free_port()}" for number in range(COUNT)}
        listed = ",".join(f"{name}={url}" for name, url in peers.items())
        self.keys = Certificates(directory / "clients")
        for name in ("root", USER):
            self.keys.sign(name, f"/CN={name}", "extendedKeyUsage=clientAuth")
        tls = ssl.create_default_context(cafile=self.keys / "ca.crt")
        tls.load_cert_chain(self.keys / "root.crt", self.keys / "root.key")
        security = self.security(directory)
        self.all = [Member(binary, directory, name, listed, url, security, tls) for name, url in peers.items()]
        try:
            self.ready()
            self.add_user()
        except BaseException:
            self.close()
            raise

    def security(self, directory: Path) -> dict:
        """The variables for TLS and users."""
        peers = Certificates(directory / "peers")
        peers.sign("member", "/CN=member", "subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth")
        found = {"ROOT_PASSWORD": secrets.token_hex(16)}
        for prefix, keys, name in (("", self.keys, "server"), ("PEER_", peers, "member")):
            files = {"CERT_FILE": f"{name}.crt", "KEY_FILE": f"{name}.key", "TRUSTED_CA_FILE": "ca.crt"}
            found |= {prefix + variable: keys / file for variable, file in files.items()} | {f"{prefix}CLIENT_CERT_AUTH": "true"}
        return found

    def add_user(self) -> None:
        """The API server compacts history, which only the role root may do."""
        refused = self.etcdctl(USER, "get", "/registry")
        assert "permission denied" in refused.stderr, f"a certificate without a user reads keys: {refused}"
        for words in (["user", "add", USER, "--no-password"], ["user", "grant-role", USER, "root"]):
            done = self.etcdctl("root", *words)
            assert done.returncode == 0, done

    def etcdctl(self, user: str, *words: str) -> subprocess.CompletedProcess:
        program = Path(os.environ["METASTORE_ETCDCTL_DIR"]) / "etcdctl"
        flags = [f"--endpoints={self.urls}", f"--cacert={self.keys / 'ca.crt'}", f"--cert={self.keys / user}.crt", f"--key={self.keys / user}.key"]
        return subprocess.run([program, *flags, *words], capture_output=True, text=True, timeout=30)

    @property
    def urls(self) -> str:
        return ",".join(it.url for it in self.all)

    def ready(self) -> None:
        """Waits until each member serves, and one leads."""
        deadline = time.monotonic() + READY_SECONDS
        while not (all(it.read("/readyz") for it in self.all) and any(it.leads() for it in self.all)):
            assert time.monotonic() < deadline, f"not ready after {READY_SECONDS} s:\n{self.logs()}"
            time.sleep(0.1)

    def kill_the_leader(self) -> None:
        leader = next(it for it in self.all if it.leads())
        leader.kill()
        # Meanwhile the others elect the next one.
        time.sleep(3)
        leader.start()

    def wipe_a_follower(self) -> None:
        follower = next(it for it in self.all if not it.leads())
        follower.kill()
        shutil.rmtree(follower.data)
        follower.start()

    def logs(self) -> str:
        return "\n".join(f"--- {it.log.name}\n{it.log.read_text(errors='replace')[-3000:]}" for it in self.all)

    def close(self) -> None:
        for it in self.all:
            it.kill()


class PlaneOnMembers(ControlPlane):
    """Its API server has a client certificate."""

    def __init__(self, directory: Path, programs: Path, members: Members):
        super().__init__(directory, programs, members.urls)
        self.keys = members.keys

    def of_api_server(self) -> dict:
        files = {"etcd-cafile": "ca.crt", "etcd-certfile": f"{USER}.crt", "etcd-keyfile": f"{USER}.key"}
        return super().of_api_server() | {flag: self.keys / file for flag, file in files.items()}
