"""The node's addresses. No link leaves its network namespace, so no packet reaches the host or anything beyond it."""

from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from framework.commands import command

from kubernetes.pod.node import mounts, paths

FAMILIES = {"ipv4": (4,), "dual": (4, 6), "ipv6": (6,)}


@dataclass(frozen=True)
class Stack:
    """The ranges of one version of IP."""

    version: int
    hosts: str
    pods: str
    services: str

    def host(self, number: int) -> str:
        return str(ip_network(self.hosts)[number])

    @property
    def node(self) -> str:
        return self.host(1)

    @property
    def name_servers(self) -> list[str]:
        """The replicas of the cluster's DNS."""
        return [self.host(2), self.host(3)]

    @property
    def upstream(self) -> str:
        """The name server of the node's own domain."""
        return self.host(4)

    @property
    def stranger(self) -> str:
        """A host on which nothing listens."""
        return self.host(5)

    @property
    def api_service(self) -> str:
        return str(ip_network(self.services)[1])

    @property
    def dns_service(self) -> str:
        return str(ip_network(self.services)[10])


# Addresses for benchmarks (RFC 2544), and unique local ones.
STACKS = {
    4: Stack(4, "198.18.0.0/24", "198.18.128.0/18", "198.19.0.0/20"),
    6: Stack(6, "fd6d:7300::/64", "fd6d:7300:1::/64", "fd6d:7300:2::/112"),
}


def stacks() -> list[Stack]:
    """Those of the node in which this process runs. The first one is the primary."""
    return [STACKS[it] for it in FAMILIES[(paths.HOME / "family").read_text()]]


def with_port(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def link_commands(families: list[Stack]) -> str:
    """The input of `ip -batch` that creates the node's link, with its addresses and routes."""
    lines = ["link add eth0 type veth peer name nowhere", *(f"link set {it} up" for it in ("lo", "eth0", "nowhere"))]
    for stack in families:
        own = [stack.node, *stack.name_servers, stack.upstream, stack.stranger]
        # Even with accept_dad=0, a new address is tentative for a moment, and cannot be the source of a route.
        flags = "nodad" if stack.version == 6 else ""
        lines += [f"address add {it}/{ip_network(stack.hosts).prefixlen} dev eth0 {flags}" for it in own]
        # The addresses of Services need a route before kube-proxy's rules can translate them.
        lines.append(f"route add {stack.services} via {stack.host(254)} src {stack.node}")
    return "\n".join(lines)


def create(family: str) -> list[Stack]:
    (paths.HOME / "family").write_text(family)
    if 6 in FAMILIES[family]:
        for setting, value in {"disable_ipv6": 0, "accept_dad": 0, "forwarding": 1}.items():
            for links in ("all", "default"):
                Path("/proc/sys/net/ipv6/conf", links, setting).write_text(str(value))
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    command("ip", "-batch", "-", stdin=link_commands(stacks()))
    mounts.cover(Path("/etc/hosts"), f"127.0.0.1 localhost\n{stacks()[0].node} {mounts.NAME}\n")
    mounts.cover(Path("/etc/resolv.conf"), f"nameserver {stacks()[0].dns_service}\nsearch svc.cluster.local\n")
    return stacks()
