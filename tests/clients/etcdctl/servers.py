"""Servers of either kind on free loopback ports, alone or as members of a cluster. Their data directories go away with them."""

import os
import re
import shutil
import signal
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

from framework.ports import free_port

READY_S = 30
STOP_S = 10
ELECTION_MS = "5000"
MEMBERS = 3
MAKE_CERTIFICATE = Path(__file__).resolve().parent.parent / "certificate"


class Server:
    """Use as a context manager: entered, it answers; left, its process and its data are gone."""

    def __init__(self, binary, name="default", tls=False):
        self.binary, self.name, self.tls, self.certificate = Path(binary), name, tls, None
        self.label = self.binary.name
        self.endpoint, self.peer_url = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        if tls:
            self.endpoint = self.endpoint.replace("http:", "https:")

    def __enter__(self):
        self.start([self], "new")
        try:
            self.wait_until_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def start(self, members, state):
        """Starts it as one of these members, of a new cluster or of one that exists. Does not wait until it serves."""
        self.root = Path(tempfile.mkdtemp(prefix=f"{self.label}-"))
        self.log = self.root / "log"
        command, environment = self._command(",".join(f"{it.name}={it.peer_url}" for it in members), state)
        if self.tls:
            subprocess.run([MAKE_CERTIFICATE, self.root], check=True)
            self.certificate = self.root / "server.crt"
            prefix = "ETCD" if self.label == "etcd" else "METASTORE"
            environment |= {f"{prefix}_CERT_FILE": str(self.certificate), f"{prefix}_KEY_FILE": str(self.root / "server.key")}
            # etcdctl gives a login 2 s, also on a busy machine.
            environment[f"{prefix}_BCRYPT_COST"] = "4"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                command, env=environment, stdout=log, stderr=log, stdin=subprocess.DEVNULL, cwd=self.root
            )

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        shutil.rmtree(self.root, ignore_errors=True)

    def check_alive(self):
        if self.process.poll() is not None:
            raise AssertionError(f"{self.label} ended with {self.process.returncode}; its log ends:\n{self.log_tail()}")

    def log_tail(self, lines=30):
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def _command(self, listed, state):
        data = str(self.root / "data")
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("METASTORE_", "ETCD"))}
        if "," in listed:
            # A machine that stands still for a second must not change the leader, which commands print.
            inherited |= dict.fromkeys(("ETCD_ELECTION_TIMEOUT", "METASTORE_ELECTION_TIMEOUT"), ELECTION_MS)
        if self.label == "etcd":
            flags = {
                "name": self.name,
                "data-dir": data,
                "listen-client-urls": self.endpoint,
                "advertise-client-urls": self.endpoint,
                "listen-peer-urls": self.peer_url,
                "initial-advertise-peer-urls": self.peer_url,
                "initial-cluster": listed,
                "initial-cluster-state": state,
                "log-level": "warn",
            }
            return [str(self.binary), *(f"--{k}={v}" for k, v in flags.items())], inherited
        settings = {
            "METASTORE_NAME": self.name,
            "METASTORE_DATA_DIR": data,
            "METASTORE_LISTEN_CLIENT_URLS": self.endpoint,
            "METASTORE_INITIAL_CLUSTER": listed,
        }
        return [str(self.binary)], inherited | settings

    def wait_until_ready(self):
        context = ssl.create_default_context(cafile=self.certificate) if self.tls else None
        deadline = time.monotonic() + READY_S
        while time.monotonic() < deadline:
            self.check_alive()
            try:
                with urllib.request.urlopen(f"{self.endpoint}/readyz", timeout=1, context=context):
                    return
            except (urllib.error.URLError, OSError):
                time.sleep(0.05)
        raise AssertionError(f"{self.label} is not ready after {READY_S} s; its log ends:\n{self.log_tail()}")


class Cluster:
    """Members of one kind, and a spare one that is started later. Use it as a context manager, as a server."""

    certificate = None

    def __init__(self, binary):
        self.members = [Server(binary, f"m{number}") for number in range(MEMBERS)]
        self.spare = Server(binary, f"m{MEMBERS}")
        self.label, self.endpoint = self.members[0].label, self.members[0].endpoint
        self.running = []

    def __enter__(self):
        try:
            for member in self.members:
                member.start(self.members, "new")
                self.running.append(member)
            for member in self.members:
                member.wait_until_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        # All at once: the last ones would wait for a quorum.
        for member in self.running:
            member.process.kill()
            member.__exit__()

    def check_alive(self):
        for member in self.members:
            member.check_alive()

    def log_tail(self):
        return "\n".join(f"{member.name}:\n{member.log_tail(5)}" for member in self.running)

    def start_spare(self):
        self.members.append(self.spare)
        self.spare.start(self.members, "existing")
        self.running.append(self.spare)

    def kill(self, name, member_id):
        """Ends a member without a warning, and waits until the first one knows it."""
        member = next(it for it in self.members if it.name == name)
        self.members.remove(member)
        member.process.kill()
        member.process.wait()
        gone = re.compile(rf'^etcd_network_active_peers{{.*Remote="{member_id}"}} 0$', re.MULTILINE)
        deadline = time.monotonic() + READY_S
        while time.monotonic() < deadline:
            with urllib.request.urlopen(f"{self.endpoint}/metrics", timeout=5) as answer:
                if gone.search(answer.read().decode()):
                    return
            time.sleep(0.05)
        raise AssertionError(f"{self.label}: the first member does not notice that {name} is gone\n{self.log_tail()}")
