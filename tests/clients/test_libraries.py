"""The client libraries of Go, Rust, Python and Node.js. The checks are programs in the folder of each language.

SEED chooses the requests of `hashkv`, and ROUNDS (2) is the number of restarts of each member in `rolling`.
"""

import os
import random
import shutil
from pathlib import Path

import pytest
from framework.commands import command
from framework.core import Core
from framework.ports import free_port
from framework.tools import BUILD_SECONDS

from clients.processes import run_client

HERE = Path(__file__).parent


class Member(Core):
    """Core or etcd. With a certificate, the same port also serves TLS, and `endpoint` is that URL."""

    def __init__(self, program, directory, certificate=None, **settings):
        super().__init__(program, directory)
        self.endpoint = self.url
        peer = f"http://127.0.0.1:{free_port()}"
        settings |= {"NAME": "default", "DATA_DIR": directory / "data", "INITIAL_ADVERTISE_PEER_URLS": peer}
        settings["LISTEN_CLIENT_URLS"] = self.url
        if certificate:
            self.endpoint = self.url.replace("http:", "https:")
            settings["LISTEN_CLIENT_URLS"] += f",{self.endpoint}"
            settings |= {"CERT_FILE": certificate, "KEY_FILE": certificate.with_suffix(".key")}
        prefix = "METASTORE_"
        if program.name == "etcd":
            prefix = "ETCD_"
            settings |= {"ADVERTISE_CLIENT_URLS": self.endpoint, "LOG_LEVEL": "warn"}
            settings |= {"LISTEN_PEER_URLS": peer, "INITIAL_CLUSTER": f"default={peer}"}
        self.variables |= {prefix + name: str(value) for name, value in settings.items()}


@pytest.fixture(scope="module")
def endpoint(core_binary, tmp_path_factory):
    """The member that `hashkv`, `go`, `rust`, `python` and `node` use one after another."""
    with Member(core_binary, tmp_path_factory.mktemp("core")) as member:
        yield member.endpoint


@pytest.fixture(scope="module")
def go_client(tmp_path_factory):
    if not shutil.which("go"):
        pytest.skip("building tests/clients/go requires Go")
    program = tmp_path_factory.mktemp("go") / "check"
    build = ["go", "-C", HERE / "go", "build", "-mod=readonly", "-trimpath", "-o", program, "."]
    command(*build, timeout=BUILD_SECONDS, variables=os.environ | {"CGO_ENABLED": "0"})
    return program


@pytest.fixture
def certificate(tmp_path):
    command(HERE / "certificate", tmp_path)
    return tmp_path / "server.crt"


@pytest.fixture
def only_core(core_binary):
    if core_binary.name == "etcd":
        pytest.skip("this test does not apply to etcd")


# It must be the first test of `endpoint`, because it compares two stores with the same history.
@pytest.mark.gate
@pytest.mark.timeout(300, func_only=True)
def test_hashkv(go_client, endpoint, etcd_tools, tmp_path):
    seed = os.environ.get("SEED") or random.getrandbits(30)
    with Member(etcd_tools / "etcd", tmp_path) as etcd:
        run_client(go_client, "hashkv", "--a", etcd.endpoint, "--b", endpoint, "--seed", seed)


@pytest.mark.gate
@pytest.mark.timeout(600, func_only=True)
def test_go(go_client, endpoint):
    run_client(go_client, "--endpoint", endpoint)


@pytest.mark.gate
@pytest.mark.timeout(180, func_only=True)
def test_go_users(go_client, core_binary, certificate, tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    # With etcd a watch outlives its right.
    only = "users_" if core_binary.name == "etcd" else ""
    with Member(core_binary, tmp_path, certificate) as member:
        run_client(go_client, "users", "--endpoint", member.endpoint, "--only", only)


@pytest.mark.timeout(60, func_only=True)
def test_limits(only_core, go_client, core_binary, tmp_path):
    with Member(core_binary, tmp_path, RATE_LIMITS="Put=5/5", RATE_LIMIT_WAIT=0) as member:
        run_client(go_client, "limits", "--endpoint", member.endpoint)


@pytest.mark.timeout(120, func_only=True)
def test_storm(only_core, go_client, core_binary):
    run_client(go_client, "storm", "--core", core_binary)


@pytest.mark.timeout(120, func_only=True)
def test_rolling(only_core, go_client, core_binary):
    run_client(go_client, "rolling", "--core", core_binary, "--rounds", os.environ.get("ROUNDS") or 2)


@pytest.mark.timeout(150, func_only=True)
def test_stalled(only_core, go_client, core_binary, tmp_path):
    if not (shutil.which("node") and shutil.which("npm")):
        pytest.skip("this test requires node and npm")
    with Member(core_binary, tmp_path) as member:
        run_client(go_client, "stalled", "--endpoint", member.endpoint, "--node", HERE / "node/run")


# The first run compiles the client, which takes a minute or two.
@pytest.mark.timeout(900, func_only=True)
def test_rust(endpoint):
    run_client(HERE / "rust/run", endpoint)


@pytest.mark.timeout(300, func_only=True)
def test_python(endpoint):
    run_client(HERE / "python/run", endpoint)


@pytest.mark.timeout(300, func_only=True)
def test_node(endpoint):
    run_client(HERE / "node/run", endpoint)


@pytest.mark.timeout(300, func_only=True)
def test_python_users(core_binary, certificate, tmp_path):
    with Member(core_binary, tmp_path, certificate) as member:
        run_client(HERE / "python/run", member.endpoint, certificate)
