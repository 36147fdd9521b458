"""A client that creates ConfigMaps through every API server, and remembers which writes were acknowledged.

Its process runs in the first node's network: python -m hosts.kubeadm.writer KEYS ADDRESS... It ends with its input.
"""

import base64
import http.client
import itertools
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from pathlib import Path

from framework.waiting import until
from kubernetes.apiserver.api import Api, Refused

from hosts.kubeadm import node
from hosts.kubeadm.cluster import KUBECTL, Cluster
from hosts.machine.host import PYTHON_VARIABLES
from hosts.machine.network import ADDRESSES

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
PAUSE_SECONDS = 0.5


class Writer:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        keys = Path(tempfile.mkdtemp(dir=cluster.stage.network.directory))
        config = json.loads(cluster.kubectl("config view --raw -o json"))
        data = config["clusters"][0]["cluster"] | config["users"][0]["user"]
        files = {"ca.crt": "certificate-authority", "admin.crt": "client-certificate", "admin.key": "client-key"}
        for file, field in files.items():
            (keys / file).write_bytes(base64.b64decode(data[f"{field}-data"]))
        self._log = keys / "acknowledged"
        entering = ["nsenter", f"--target={cluster.first.pid}", "--net"]
        words = [*entering, sys.executable, "-m", __name__, str(keys), *list(ADDRESSES.values())[: node.NODES]]
        variables = PYTHON_VARIABLES
        with self._log.open("w") as log:
            self._process = subprocess.Popen(words, env=variables, stdin=subprocess.PIPE, stdout=log)

    def __enter__(self) -> Writer:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.communicate()

    def acknowledged(self) -> list[dict]:
        return [json.loads(it) for it in self._log.read_text().split("\n")[:-1]]

    def check(self, after: str, is_core: bool, port: int = 2379) -> None:
        """Every API server accepts new writes and serves every acknowledged one, and the members agree."""
        before = len(self.acknowledged())
        addresses = {it.address for it in self._cluster.nodes}
        until(lambda: addresses <= {it["server"] for it in self.acknowledged()[before:]}, "each API server writes")
        written = self.acknowledged()
        expected = {(it["name"], it["uid"], it["version"]) for it in written}
        for host in self._cluster.nodes:
            listed = json.loads(host.run(f"{KUBECTL} --server https://{host.address}:6443 get --raw {CONFIG_MAPS}"))
            intact = [it["metadata"] for it in listed["items"] if it.get("data") == _data(it["metadata"]["name"])]
            lost = expected - {(it["name"], it["uid"], it["resourceVersion"]) for it in intact}
            assert not lost, f"after {after}, {host.name} lacks {len(lost)} writes, such as {min(lost)}"
        revision = self._cluster.check_members(is_core, port)
        counts = "+".join(str(count) for _, count in sorted(Counter(it["server"] for it in written).items()))
        print(f"   after {after}: {counts} acknowledged writes are there; equal hashes at {revision}", flush=True)

    def longest_pause(self) -> float:
        """The longest time in which no API server has acknowledged a write, in seconds."""
        times = sorted(it["at"] for it in self.acknowledged())
        return max(later - earlier for earlier, later in itertools.pairwise(times))


def _data(name: str) -> dict[str, str]:
    return {"value": name[::-1]}


def _write(keys: Path, address: str) -> None:
    api = Api(6443, keys, "admin", address)
    for number in itertools.count():
        name = f"written-{os.getpid()}-{address}-{number}"
        try:
            created = api.post(CONFIG_MAPS, {"metadata": {"name": name}, "data": _data(name)})["metadata"]
        except OSError, http.client.HTTPException, Refused:
            # The outcome is unknown, so the name is not used again.
            time.sleep(PAUSE_SECONDS)
            continue
        facts = {"name": name, "uid": created["uid"], "version": created["resourceVersion"]}
        sys.stdout.write(json.dumps(facts | {"server": address, "at": time.monotonic()}) + "\n")
        sys.stdout.flush()
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    for each in sys.argv[2:]:
        threading.Thread(target=_write, args=(Path(sys.argv[1]), each), daemon=True).start()
    sys.stdin.read()
