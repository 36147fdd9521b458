"""CoreDNS: two replicas of the cluster's DNS behind a Service, each with its cache, and the server behind them."""

import socket

from kubernetes.apiserver.api import Api
from kubernetes.pod.node import network, paths
from kubernetes.pod.node.daemons import Daemons, configuration
from kubernetes.pod.node.network import Stack

# Search domains of the node. The first has no names, and in the second every name exists.
DOMAIN, WILDCARD_DOMAIN = "plain.test", "wildcard.test"
RESOLVER = paths.HOME / "resolv.conf"
CACHE_SECONDS = 30

REPLICA = """.:53 {{
  bind {address}
  errors
  kubernetes cluster.local in-addr.arpa ip6.arpa {{
    kubeconfig {kubeconfig} node
    pods insecure
    ttl {seconds}
  }}
  forward . {upstream}
  cache {seconds}
  loadbalance
}}
"""
UPSTREAM = """.:53 {{
  bind {address}
  template IN {record} {wildcard} {{
    answer "{{{{ .Name }}}} 60 IN {record} {stranger}"
  }}
  template ANY ANY {wildcard} {{
    rcode NOERROR
  }}
  template ANY ANY . {{
    rcode NXDOMAIN
  }}
}}
"""


def start(daemons: Daemons, stacks: list[Stack], api: Api) -> None:
    stack = stacks[0]
    record = "A" if stack.version == 4 else "AAAA"
    text = UPSTREAM.format(address=stack.upstream, record=record, wildcard=WILDCARD_DOMAIN, stranger=stack.stranger)
    for address in stack.name_servers:
        upstream = network.with_port(stack.upstream, 53)
        text += REPLICA.format(address=address, kubeconfig=paths.KUBECONFIG, seconds=CACHE_SECONDS, upstream=upstream)
    daemons.start("coredns", {"conf": configuration("Corefile", text)})

    ports = [{"name": it.lower(), "protocol": it, "port": 53} for it in ("UDP", "TCP")]
    service = {"metadata": {"name": "kube-dns"}, "spec": {"clusterIP": stack.dns_service, "ports": ports}}
    api.post("/api/v1/namespaces/kube-system/services", service)
    endpoints = {
        "metadata": {"name": "kube-dns", "labels": {"kubernetes.io/service-name": "kube-dns"}},
        "addressType": f"IPv{stack.version}",
        "ports": ports,
        "endpoints": [{"addresses": [it]} for it in stack.name_servers],
    }
    api.post("/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices", endpoints)


def answers() -> bool:
    return bool(socket.getaddrinfo("kubernetes.default.svc.cluster.local.", None))


def set_search_domain(domain: str) -> None:
    """kubelet appends it to the search list of each pod that starts from now on."""
    RESOLVER.write_text(f"nameserver {network.stacks()[0].upstream}\nsearch {domain}\n")
