"""Two nodes of Patroni with PostgreSQL, on three members. Patroni uses only the JSON gateway."""

import contextlib
import json
import os
import signal
import subprocess

import pytest
from framework.waiting import throughout

from clients import processes
from clients.programs.harness import Sandbox, Store, eventually, free_address, http, ok

# Patroni's defaults, but for a quicker loop.
TIMING = {"ttl": 30, "loop_wait": 2, "retry_timeout": 10}
# PostgreSQL refuses to run as root. In a user namespace it has another uid, and can still read root's cache.
NOT_AS_ROOT = ["unshare", "--map-user=nobody", "--map-group=65534"] if os.geteuid() == 0 else []


class Node:
    def __init__(self, sandbox: Sandbox, store: Store, name: str) -> None:
        self.sandbox, self.name, self.api, self.address = sandbox, name, free_address(), free_address()
        configuration = {
            "scope": "check",
            "name": name,
            "restapi": {"listen": self.api, "connect_address": self.api},
            "etcd3": {"hosts": store.addresses},
            "bootstrap": {"dcs": TIMING, "initdb": ["no-sync"]},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": self.address,
                "connect_address": self.address,
                "data_dir": str(sandbox.root / name),
                "pgpass": str(sandbox.root / f"{name}.pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
                "parameters": {"unix_socket_directories": "", "fsync": "off", "shared_buffers": "16MB"},
                "basebackup": {"checkpoint": "fast"},
            },
        }
        # JSON is YAML.
        self.file = sandbox.write(f"{name}.yaml", json.dumps(configuration))
        sandbox.start(name, *NOT_AS_ROOT, "patroni", self.file)

    def has_role(self, role: str) -> bool:
        return http(f"http://{self.api}/{role}")[0] == 200

    def sql(self, statement: str) -> list[str] | None:
        """The values of its only column. `None` while PostgreSQL does not accept the statement."""
        psql = ["psql", "--no-psqlrc", "--quiet", "--tuples-only", f"postgresql://postgres@{self.address}/postgres"]
        done = subprocess.run([*psql, "--command", statement], capture_output=True, text=True)
        return None if done.returncode else done.stdout.split()

    def write(self, number: int) -> None:
        statement = f"create table if not exists t (n int); insert into t values ({number}) returning n"
        eventually(f"{self.name} takes a write", lambda: self.sql(statement))

    def kill(self) -> None:
        """PostgreSQL is no child of Patroni, and would outlive it."""
        self.sandbox.kill(self.name)
        with contextlib.suppress(FileNotFoundError):
            pid_file = self.sandbox.root / self.name / "postmaster.pid"
            postmaster = abs(int(pid_file.read_text().split()[0]))
            pid_file.unlink()
            processes.send(signal.SIGKILL, [postmaster, *processes.having(processes.PARENT, postmaster)])


def replicates(primary: Node, replica: Node, number: int) -> None:
    eventually(f"{primary.name} is the primary", lambda: primary.has_role("primary"))
    eventually(f"{replica.name} is a replica", lambda: replica.has_role("replica"))
    primary.write(number)
    eventually(f"{replica.name} has the row", lambda: replica.sql("select max(n) from t") == [str(number)])


@pytest.mark.timeout(600, func_only=True)
def test_patroni(sandbox):
    if NOT_AS_ROOT and subprocess.run([*NOT_AS_ROOT, "true"]).returncode != 0:
        pytest.skip("as root, Patroni requires user namespaces")
    store = Store(sandbox, 3)
    with contextlib.ExitStack() as nodes:
        first = Node(sandbox, store, "first")
        nodes.callback(first.kill)
        eventually("the first node is the primary", lambda: first.has_role("primary"))
        second = Node(sandbox, store, "second")
        nodes.callback(second.kill)
        replicates(first, second, 1)
        ok("bootstrap of a primary and a replica")

        eventually("the store knows the replica", lambda: '"streaming"' in http(f"http://{first.api}/cluster")[1])
        sandbox.start("patronictl", "patronictl", "-c", first.file, "switchover", "--candidate=second", "--force")
        assert sandbox.processes["patronictl"].wait() == 0
        replicates(second, first, 2)
        ok("patronictl switchover")

        logged = len(sandbox.log(second.name))
        store.kill_leader()
        throughout(TIMING["ttl"] + 5, lambda: second.has_role("primary"), "the primary stays")
        assert "demot" not in sandbox.log(second.name)[logged:].lower()
        replicates(second, first, 3)
        ok("no demotion for a whole ttl after the raft leader is killed")

        second.kill()
        eventually("the replica takes over", lambda: first.has_role("primary"))
        first.write(4)
        assert first.sql("select distinct n from t order by n") == ["1", "2", "3", "4"]
        ok("failover after the primary is killed")
