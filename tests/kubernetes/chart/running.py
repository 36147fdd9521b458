"""Starts the programs, and asks them for the metrics, messages and numbers on which the chart depends."""

import base64
import contextlib
import json
import re
import urllib.error
import urllib.request
from pathlib import Path

from framework.core import Core
from framework.ports import free_port
from framework.waiting import until

KEY = base64.b64encode(b"/jobs/key").decode()


def request(url: str, body: dict | None = None) -> str:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(url, None if body is None else json.dumps(body).encode(), timeout=30) as response:
        return response.read().decode()


class Processes(contextlib.ExitStack):
    """The processes of one question. At its end they stop, and pytest shows their logs if the test fails."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory

    def start(self, program: Path, name: str, variables: dict[str, str]) -> Core:
        process = Core(program, self.directory / name, variables={"METASTORE_BALLAST_BYTES": "0", **variables})
        # If pytest is killed, nothing else would stop the process.
        process.words[:0] = ["setpriv", "--pdeathsig", "KILL"]
        process.start()
        self.callback(lambda: print(f"The log of {name} ends with:\n{process.log.read_text()[-3000:]}"))
        self.callback(process.stop)
        return process

    def core(self, program: Path, name: str, variables: dict[str, str]) -> Core:
        core = self.start(program, name, variables)
        core.wait_until_ready()
        return core

    def sidecar(self, program: Path, name: str, variables: dict[str, str]) -> str:
        """Returns the sidecar's URL."""
        address = f"127.0.0.1:{free_port()}"
        self.start(program, name, variables | {"METASTORE_SIDECAR_LISTEN": address})
        return f"http://{address}"


def exported_series(core: Path, sidecar: Path, directory: Path, awaited: set[str]) -> set[str]:
    """The names of the series that the programs export, as soon as they include `awaited`.

    Many series exist only with a certain setting, or after an event. If the chart begins to use another such series,
    cause it here. If a series is still missing at the deadline, the result lacks it.
    """
    found = set()

    def exports(url: str) -> set[str]:
        found.update(re.findall(r"(?m)^\w+", request(f"{url}/metrics")))
        return found

    def has_all() -> bool:
        for url in urls:
            exports(url)
        return awaited <= found

    with Processes(directory) as processes:
        leader_peer, learner_peer = (f"https://127.0.0.1:{free_port()}" for _ in range(2))
        peers = {"METASTORE_PEER_AUTO_TLS": "true", "METASTORE_INITIAL_CLUSTER": f"leader={leader_peer}"}
        features = {
            "METASTORE_METRICS": "extensive",
            "METASTORE_RATE_LIMITS": "Put=1000",
            "METASTORE_PREFIX_QUOTAS": "/jobs/=1MiB/10keys",
            "METASTORE_USAGE_INTERVAL": "1s",
        }
        leader = processes.core(core, "leader", peers | features | {"METASTORE_NAME": "leader"})
        until(lambda: request(f"{leader.url}/v3/kv/put", {"key": KEY}), "the leader accepts a write")
        following = {"METASTORE_FOLLOW": leader.url, "METASTORE_FOLLOW_CHECK_INTERVAL": "1s"}
        # A sidecar whose core is absent has a finding. This one also lacks the address of an API server.
        lone = {
            "METASTORE_NAME": "store-0",
            "METASTORE_STATEFUL_SET": "store",
            "METASTORE_MANAGE_MEMBERS": "true",
            "METASTORE_INITIAL_ADVERTISE_PEER_URLS": f"http://store-0.localhost:{free_port()}",
            "METASTORE_SERVICE_ACCOUNT_DIR": str(directory),
        }
        backups = {"METASTORE_BACKUP_URL": f"file://{directory}/backups"}
        urls = [
            processes.sidecar(sidecar, "sidecar", leader.variables | backups),
            processes.sidecar(sidecar, "lone-sidecar", lone),
            processes.core(core, "standby", following).url,
        ]

        # The leader needs no learner for its quorum. It fails to connect to the learner until that has started.
        def has_learner() -> bool:
            with contextlib.suppress(urllib.error.HTTPError):
                request(f"{leader.url}/v3/cluster/member/add", {"peerURLs": [learner_peer], "isLearner": True})
            return learner_peer in request(f"{leader.url}/v3/cluster/member/list", {})

        until(has_learner, "the learner is a member")
        failures = "etcd_network_peer_sent_failures_total"
        until(lambda: failures in exports(leader.url), f"the leader exports {failures}")
        peers["METASTORE_INITIAL_CLUSTER"] += f",learner={learner_peer}"
        joining = {"METASTORE_NAME": "learner", "METASTORE_INITIAL_CLUSTER_STATE": "existing"}
        processes.start(core, "learner", peers | joining)
        try:
            until(has_all, "the programs export every series")
        except AssertionError as late:
            print(f"{late}; these are missing: {sorted(awaited - found)}")
    return found


def refusal_of_a_standby(core: Path, directory: Path) -> str:
    """The message with which a standby refuses a linearizable read."""

    def refusal() -> str:
        try:
            request(f"{standby.url}/v3/kv/range", {"key": KEY})
        except urllib.error.HTTPError as error:
            # A member that cannot serve at the moment responds with 503.
            assert error.code == 400, error
            return json.load(error)["message"]
        return "The standby has served the read."

    with Processes(directory) as processes:
        source = processes.core(core, "source", {})
        standby = processes.core(core, "standby", {"METASTORE_FOLLOW": source.url})
        return until(refusal, "the standby responds to a read")


def memory_needed_mib(core: Path, directory: Path, cache: str) -> int:
    """The memory limit that core asks for with this block cache. Only a debug build accepts the simulated limit."""
    (directory / "MemoryBytes").write_text(str(320 << 20))
    variables = {"FAILPOINTS_DIRECTORY": str(directory), "METASTORE_BLOCK_CACHE_BYTES": cache}
    with Processes(directory) as processes:
        log = processes.core(core, "core", variables).log
        return int(until(lambda: re.search(r"allow the container (\d+)MiB", log.read_text()), "core warns")[1])
