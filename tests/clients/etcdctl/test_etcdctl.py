"""Runs the files of commands against etcd and against core. A failed test prints where the output differs."""

from pathlib import Path

import pytest

from clients.etcdctl import cluster, script
from clients.etcdctl.compare import normaliser_hides_nothing, report, run_both
from clients.etcdctl.servers import Cluster, Server

HERE = Path(__file__).parent


def compare_members(tools, core, file, tls=False):
    """Each output format gets fresh stores. Returns the records of etcd by format."""
    commands = script.read(HERE / file)
    at_etcd, differing = {}, []
    for output in script.FORMATS:
        with Server(tools / "etcd", tls=tls) as left, Server(core, tls=tls) as right:
            at_etcd[output], at_core = run_both(tools / "etcdctl", left, right, output, commands)
        if not report(output, at_etcd[output], at_core):
            differing.append(output)
    assert not differing, "the output differs in these formats"
    return at_etcd


def compare_clusters(tools, core, commands):
    with Cluster(tools / "etcd") as left, Cluster(core) as right:
        records = run_both(tools / "etcdctl", left, right, "simple", commands, cluster.Runner)
    is_equal = report("simple", *records)
    assert is_equal, "the output differs"


@pytest.mark.timeout(300, func_only=True)
def test_etcdctl(etcd_tools, core_binary):
    compare_members(etcd_tools, core_binary, "commands.txt")


@pytest.mark.timeout(180, func_only=True)
def test_etcdctl_users(etcd_tools, core_binary):
    compare_members(etcd_tools, core_binary, "users.txt", tls=True)


@pytest.mark.timeout(180, func_only=True)
def test_etcdctl_cluster(etcd_tools, core_binary):
    compare_clusters(etcd_tools, core_binary, script.read(HERE / "cluster.txt"))


@pytest.mark.extended
def test_etcdctl_perf(etcd_tools, core_binary):
    """`make test-cluster` runs this test, which takes a minute."""
    compare_clusters(etcd_tools, core_binary, [script.Command("perf", "", "check perf --load=s", "perf")])


@pytest.mark.extended
@pytest.mark.named
def test_etcdctl_normaliser(etcd_tools):
    """Compares etcd with itself, and verifies that normalise.py hides no difference. Run it after a change to that."""
    at_etcd = compare_members(etcd_tools, etcd_tools / "etcd", "commands.txt")
    hiding = [output for output, records in at_etcd.items() if not normaliser_hides_nothing(output, records)]
    assert not hiding, "the normaliser hides a change in these formats"
