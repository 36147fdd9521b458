"""containerd with runc and the CNI plugins, kubelet and kube-proxy."""

from framework import kubelets
from framework.commands import command

from kubernetes.apiserver.api import Api
from kubernetes.pod.node import control_plane, dns, images, packages, paths
from kubernetes.pod.node.daemons import Daemons, configuration
from kubernetes.pod.node.network import Stack


def start_runtime(daemons: Daemons, stacks: list[Stack]) -> None:
    networks = configuration("networks/pods.conflist", kubelets.pod_network([it.pods for it in stacks])).parent
    text = kubelets.CONTAINERD.format(pause=images.PAUSE, plugins=packages.CNI_PLUGINS, networks=networks)
    daemons.start("containerd", {"config": configuration("containerd.toml", text)})
    daemons.until(lambda: command("ctr", "version"), "containerd answers")


def start_kubelet(daemons: Daemons, stacks: list[Stack], api: Api) -> None:
    dns.set_search_domain(dns.DOMAIN)
    kubelet = {
        **kubelets.CONFIGURATION,
        "address": stacks[0].node,
        "authentication": {"x509": {"clientCAFile": paths.KEYS / "ca.crt"}},
        "clusterDNS": [stacks[0].dns_service],
        "clusterDomain": "cluster.local",
        "resolvConf": dns.RESOLVER,
        "volumePluginDir": paths.HOME / "plugins",
    }
    flags = {"kubeconfig": control_plane.kubeconfig("node"), "node-ip": ",".join(it.node for it in stacks)}
    daemons.start("kubelet", flags | {"config": configuration("kubelet.json", kubelet)})
    # kube-proxy learns the versions of IP from the node's addresses.
    daemons.until(lambda: any(it["status"].get("addresses") for it in _nodes(api)), "kubelet has registered")
    proxy = {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "mode": "nftables",
        "clientConnection": {"kubeconfig": paths.KUBECONFIG},
        "clusterCIDR": ",".join(it.pods for it in stacks),
        "oomScoreAdj": 0,
        # Zero leaves the kernel's settings alone.
        "conntrack": {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
    }
    daemons.start("kube-proxy", {"config": configuration("kube-proxy.json", proxy)})


def is_schedulable(api: Api) -> bool:
    """A node has a taint until it is ready."""
    return any(not it["spec"].get("taints") for it in _nodes(api))


def _nodes(api: Api) -> list[dict]:
    return api.get("/api/v1/nodes")["items"]
