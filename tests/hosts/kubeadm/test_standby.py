"""The move of kubeadm-standby.md, while a client writes through all three API servers."""

import pytest

from hosts.kubeadm import certificates, node, supplies
from hosts.kubeadm.cluster import Cluster
from hosts.kubeadm.reader import Reader, missing
from hosts.kubeadm.writer import Writer
from hosts.stage import Stage

pytestmark = [pytest.mark.extended, pytest.mark.named]

CLIENT_PORT = 2479
PEER_PORT = 2480
# An election and a take-over fit into it on a busy machine. The restart of all API servers or members does not.
PAUSE_SECONDS = 20


def test_kubeadm_moves_without_an_outage(stage: Stage) -> None:
    cluster = Cluster(stage, supplies.OLD)
    cluster.grow()
    for host in cluster.nodes:
        node.install_metastore(host)
    with Writer(cluster) as writer:
        writer.check("kubeadm's joins", is_core=False)
        start(cluster)
        switch(cluster)
        writer.check("the switch of the API servers", is_core=True, port=CLIENT_PORT)
        take_over(cluster)
        writer.check("the take-over", is_core=True, port=CLIENT_PORT)
        pause = writer.longest_pause()
        print(f"   the longest pause of all writes lasted {pause:.1f} s", flush=True)
        assert pause < PAUSE_SECONDS, "the move had an outage"

        members = _processes(cluster)
        cluster.upgrade(supplies.NEW)
        for host in cluster.nodes:
            assert not node.containers(host, "etcd"), f"the upgrade has started etcd on {host.name}"
        writer.check("kubeadm upgrade", is_core=True, port=CLIENT_PORT)
        with certificates.renewed(cluster.nodes, CLIENT_PORT, PEER_PORT):
            Reader().follow("Renew certificates", cluster.nodes)
        writer.check("the renewal of certificates", is_core=True, port=CLIENT_PORT)
        assert members == _processes(cluster), "core has restarted"


def _processes(cluster: Cluster) -> list[str]:
    return [it.run("systemctl show --property MainPID metastore-core") for it in cluster.nodes]


def start(cluster: Cluster) -> None:
    reader = Reader()
    first = cluster.first
    with missing(first, "metastore-core"):
        reader.is_refused("Start the standby", first, "install metastore-core")
    reader.is_refused("Switch the API servers", first, "every member of the standby")
    reader.follow("Start the standby", cluster.nodes)
    reader.follow("Check the standby", [first])
    reader.is_refused("Start the standby", first, "/var/lib/metastore already contains a store")


def switch(cluster: Cluster) -> None:
    reader = Reader()
    for host in cluster.nodes:
        reader.is_refused("Take over", cluster.first, "switch every API server first")
        reader.follow("Switch the API servers", [host])
    for heading in ("Remove etcd", "Configure kubeadm"):
        reader.is_refused(heading, cluster.first, "take over first")


def take_over(cluster: Cluster) -> None:
    reader = Reader()
    first = cluster.first
    reader.follow("Take over", [first])
    reader.follow("Remove etcd", [*cluster.nodes, first])
    reader.is_refused("Take over", cluster.nodes[-1], "the take-over has already finished")
    reader.follow("Configure kubeadm", [first, cluster.nodes[-1]])
