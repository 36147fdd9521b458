"""Checks which certificates the store serves."""

import contextlib
from collections.abc import Iterator, Sequence

from framework.waiting import until

from hosts.kubeadm.cluster import PKI
from hosts.machine.host import Host

FILES = ("etcd/server", "etcd/peer", "etcd/healthcheck-client", "apiserver-etcd-client")


def _file(host: Host, name: str) -> str:
    return host.run(f"openssl x509 -in {PKI}/{name}.crt")


def _served(host: Host, port: int) -> str:
    keys = f"-cert {PKI}/etcd/peer.crt -key {PKI}/etcd/peer.key"
    return host.attempt(f"openssl s_client -connect {host.address}:{port} {keys} | openssl x509").output


@contextlib.contextmanager
def renewed(hosts: Sequence[Host], client_port: int, peer_port: int) -> Iterator[None]:
    """The body replaces all of the store's certificates on every host, and its ports then serve the new ones."""
    # A single member does not open the peer port.
    ports = {"etcd/server": client_port} | ({"etcd/peer": peer_port} if hosts[1:] else {})
    before = {(host, name): _file(host, name) for host in hosts for name in FILES}
    yield
    for (host, name), old in before.items():
        assert _file(host, name) != old, f"{name}.crt on {host.name} was not renewed"
    until(
        lambda: all(_served(host, port) == _file(host, name) for host in hosts for name, port in ports.items()),
        "the ports serve the new certificates",
    )
