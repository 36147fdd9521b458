"""Names and addresses. No test enforces the NetworkPolicy: Debian and conda-forge have no controller for it."""

import signal
import socket

import pytest
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import same_members
from kubernetes.pod.harness.etcdctl import etcdctl
from kubernetes.pod.harness.release import Release
from kubernetes.pod.node import dns, network

pytestmark = pytest.mark.extended


@pytest.mark.node(alone=True)
def test_wildcard_domain(at: Release) -> None:
    assert socket.gethostbyname(f"any.name.{dns.WILDCARD_DOMAIN}.") == network.stacks()[0].stranger
    dns.set_search_domain(dns.WILDCARD_DOMAIN)
    try:
        with at.step("one member is installed with a wildcard in the search domain"):
            at.apply({"replicaCount": 1})
        assert dns.WILDCARD_DOMAIN in at.pod()["core"].proc("root/etc/resolv.conf")
        at.start_load()
        with at.step("`helm upgrade` 1 → 3"):
            at.apply({"replicaCount": 3})
        with at.step("a volume is lost"):
            at.wipe(0)
    finally:
        dns.set_search_domain(dns.DOMAIN)


@pytest.mark.node(alone=True)
def test_dns_down(at: Release) -> None:
    at.install()
    with same_members(at), faults.dropping("input", "udp dport 53", "tcp dport 53"):
        core = at.pod(at.leader())["core"]
        with at.step("`kill -9` of the leader's core while DNS is down"):
            core.signal(signal.SIGKILL)
            until(lambda: core.starts == 2, "core is restarted")


def test_wrong_cluster_domain(at: Release) -> None:
    at.apply({"replicaCount": 3, "clusterDomain": "elsewhere.test"})
    until(lambda: "clusterDomain" in at.pod(1).logs("core") + at.pod(1).logs("sidecar"), "a log names the value")
    with at.step("three members are installed with a wrong `clusterDomain`; an upgrade corrects it"):
        at.apply({"clusterDomain": "cluster.local"})
    at.start_load()
    at.test()


def serves_at_every_address(at: Release, family: str, versions: list[int]) -> None:
    with at.step(f"three members are installed with {family}"):
        at.apply({"replicaCount": 3})
    for pod in at.pods().values():
        assert [6 if ":" in it else 4 for it in pod.addresses] == versions, pod.addresses
        for address in pod.addresses:
            etcdctl(address, "put", "at", address)
    at.start_load()
    at.test()
    with same_members(at), at.step("a rollout"):
        at.apply({"podLabels": {"rolled": "once"}})


@pytest.mark.node(family="ipv6")
def test_ipv6_only(at: Release) -> None:
    serves_at_every_address(at, "IPv6 only", [6])


@pytest.mark.node(family="dual")
def test_dual_stack(at: Release) -> None:
    serves_at_every_address(at, "IPv4 and IPv6", [4, 6])
