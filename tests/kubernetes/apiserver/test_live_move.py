"""Two API servers move from etcd to a standby one after the other, under load, and the standby takes over.

The stores use TLS and contain 5,000 objects. Informers must get each write once and in order.
"""

import contextlib
import os
import random
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kubernetes.apiserver.api_server import ApiServer
from kubernetes.apiserver.running import kubernetes_programs, running
from kubernetes.apiserver.stores import Etcd, Standby, Store, store_keys
from kubernetes.apiserver.traffic import Traffic

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("environment")]


def test_move_without_an_outage(directory: Path) -> None:
    seed = int(os.environ.get("METASTORE_TESTS_SEED") or random.randrange(1 << 32))
    print(f"METASTORE_TESTS_SEED={seed}", flush=True)
    with contextlib.ExitStack() as stack:
        etcd = stack.enter_context(running(Etcd(directory / "etcd", store_keys(directory / "keys"))))
        etcd.wait_for_voters()
        servers = [ApiServer(directory / f"server-{number}", kubernetes_programs(), etcd) for number in (1, 2)]
        for server in servers:
            stack.enter_context(running(server)).start_on(etcd)
        traffic = stack.enter_context(contextlib.closing(Traffic(servers, seed)))
        with step(traffic, "both API servers use etcd, and one has compacted it"):
            wait_for_compaction(traffic, etcd, 1)
        with step(traffic, "the standby has made its first copy"):
            standby = stack.enter_context(running(Standby(directory / "standby", etcd)))
            standby.wait_for_voters()
        # An API server stops slowly without its store, so both stop before the standby does.
        for server in servers:
            stack.callback(server.close)
        stack.callback(traffic.close)
        for server in servers:
            with step(traffic, f"{server.name} has restarted on the standby"):
                server.start_on(standby)
        with step(traffic, "a compaction and the leases of Events have passed through the standby"):
            revision = etcd.revision()
            traffic.wait_for_expiry()
            for store in (etcd, standby):
                wait_for_compaction(traffic, store, revision)
        cache_lists = [server.cache_lists() for server in servers]
        take_over(traffic, etcd, standby, seed, directory / "saved")
        traffic.finish(standby)
        for server, before in zip(servers, cache_lists, strict=True):
            again = sorted(server.cache_lists().items() - before.items())
            assert not again, f"watch caches of {server.name} have listed again: {again}"
        print(f"{traffic.check(standby)}; none of {sum(map(len, cache_lists))} watch caches listed again")


def take_over(traffic: Traffic, etcd: Etcd, standby: Standby, seed: int, saved: Path) -> None:
    member = random.Random(seed).choice(standby.all)
    with step(traffic, f"the standby has taken over, by a command at a {'leader' if member.leads() else 'follower'}"):
        standby.take_over(member, etcd.ask("get", "/")["header"]["cluster_id"], saved)
    with step(traffic, "etcd has stopped"):
        etcd.close()
    with step(traffic, "metastore has expired the Events, and has compacted its own revisions"):
        revision = standby.revision()
        traffic.wait_for_expiry()
        wait_for_compaction(traffic, standby, revision)


def wait_for_compaction(traffic: Traffic, store: Store, revision: int) -> None:
    traffic.until(lambda: store.compacted() >= revision, f"an API server has compacted revision {revision}")


@contextlib.contextmanager
def step(traffic: Traffic, outcome: str) -> Iterator[None]:
    """A step ends when every client has been served again."""
    begun = time.monotonic()
    yield
    traffic.wait_for_progress()
    print(f"  {outcome}, {time.monotonic() - begun:.0f} s", flush=True)
    for failure, count in traffic.new_failures().items():
        print(f"    {count} × {failure}", flush=True)
