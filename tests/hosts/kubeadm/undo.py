"""Brings a deleted namespace back as undo-kubernetes.md describes, with core in kubeadm's static Pod."""

import re

from framework.pages import Page
from framework.waiting import throughout, until

from hosts.kubeadm import node
from hosts.kubeadm.cluster import Cluster

PAGE = Page("operations/undo-kubernetes.md")
CONTROLLERS = "kube-controller-manager"
# The page has this in its text.
SETTINGS = "export METASTORE_DATA_DIR=/var/lib/etcd"


def restore_a_namespace(cluster: Cluster) -> None:
    def uids() -> str:
        return cluster.kubectl("get namespace/shop secret/key --namespace shop -o jsonpath='{..uid}'")

    cluster.kubectl("create namespace shop")
    cluster.kubectl("create secret generic key --namespace shop")
    before = uids()
    cluster.kubectl("delete namespace shop")

    for host in cluster.nodes:
        host.follow(PAGE.block("Stop the controllers"))
    until(lambda: not any(node.containers(it, CONTROLLERS) for it in cluster.nodes), "the controllers have stopped")
    shell = f"{SETTINGS}\nnamespace=shop\n{PAGE.blocks('Choose a source')[0]}"
    listing, *undoing = PAGE.blocks("Restore a namespace")
    revision = re.findall(r"--to-revision (\d+)", cluster.first.follow(shell + listing))[-1]
    for block in undoing:
        cluster.first.follow(f"{shell}revision={revision}\n{block}")
    for host in cluster.nodes:
        host.follow(PAGE.block("Start the controllers"))
    until(lambda: all(node.containers(it, CONTROLLERS) for it in cluster.nodes), "the controllers run")
    throughout(10, lambda: uids() == before, "the namespace and its Secret are back")
