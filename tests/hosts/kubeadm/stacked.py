"""Core in kubeadm's static Pod, as kubeadm.md describes."""

import json

from lib.waiting import until

from hosts.kubeadm import certificates, node, supplies, undo
from hosts.kubeadm.cluster import ETCDCTL, Cluster
from hosts.kubeadm.reader import Reader, missing
from hosts.kubeadm.writer import Writer
from hosts.machine.host import Host
from hosts.registry import scenario
from hosts.stage import Stage

# The block of the manual of 0.2.0, with commands in place of its comments "wait until".
RELEASED = """
cd /etc/kubernetes
stop_pod kube-apiserver
stop_pod etcd
mv -T /var/lib/etcd/member /var/lib/etcd/member.old &&
metastore-core restore /var/lib/etcd/member.old --data-dir /var/lib/etcd --bump-revision 0 &&
sed -i.before 's|image: .*|image: {image}|' etcd.yaml &&
mv etcd.yaml kube-apiserver.yaml manifests/
"""


@scenario("named")
def kubeadm_replaces_etcd(stage: Stage) -> None:
    cluster = Cluster(stage, supplies.OLD)
    cluster.grow()
    with Writer(cluster) as writer:
        writer.check("kubeadm's joins", is_core=False)
        for host in cluster.nodes:
            provide(host)
        convert_only_the_first(cluster)
        writer.check("the undo on the first node", is_core=False)
        check_requirements(cluster.first)
        replace(cluster)
        writer.check("the switch to core", is_core=True)

        cluster.reset(last := cluster.nodes[-1])
        assert not last.run("ls -A /var/lib/etcd"), "kubeadm has left data behind"
        writer.check("kubeadm reset", is_core=True)
        cluster.join(last)
        writer.check("kubeadm join", is_core=True)

        with certificates.renewed(cluster.nodes, 2379, 2380):
            cluster.upgrade(supplies.NEW)
        writer.check("kubeadm upgrade", is_core=True)
        renew(cluster)
        writer.check("the renewal of certificates", is_core=True)
        undo.restore_a_namespace(cluster)
        go_back(cluster)
        writer.check("going back", is_core=False)


@scenario("named")
def kubeadm_grows_from_one_node(stage: Stage) -> None:
    cluster = Cluster(stage, supplies.OLD)
    reader = Reader()
    first = cluster.first
    with Writer(cluster) as writer:
        writer.check("kubeadm init", is_core=False)
        provide(first)
        replace(cluster)
        writer.check("the switch to core", is_core=True)
        go_back(cluster)
        writer.check("going back", is_core=False)

        reader.enter(first, RELEASED.format(image=supplies.image_names()[0]))
        writer.check("the block of 0.2.0", is_core=True)
        cluster.upgrade(supplies.NEW, "--etcd-upgrade=false")
        writer.check("an upgrade that leaves etcd out", is_core=True)
        reader.is_refused("Configure kubeadm", first, "this node does not run")
        reader.follow("Change the image", [first])
        reader.follow("Configure kubeadm", [first])
        renew(cluster)
        writer.check("the change of the image", is_core=True)
        cluster.grow(supplies.image_names()[1])
        writer.check("kubeadm's joins", is_core=True)


def provide(host: Host) -> None:
    node.install_metastore(host)
    node.load_core(host, *supplies.image_names())


def convert_only_the_first(cluster: Cluster) -> None:
    """Core refuses to become a second store, and the page's undo brings etcd's member back."""
    reader = Reader()
    first = cluster.first
    reader.enter(first, RELEASED.format(image=supplies.image_names()[0]))

    def exit_code() -> int:
        latest = first.run("crictl ps --all --latest --quiet --name '^etcd$'").strip()
        return int(json.loads(first.run(f"crictl inspect {latest}"))["status"]["exitCode"]) if latest else 0

    until(lambda: exit_code() == 64, "core refuses to start without its peers")
    reader.is_refused("Undo the switch", first, "core may have newer writes")
    reader.enter(first, "stop_pod kube-apiserver")
    reader.follow("Undo the switch", [first, first])
    reader.follow("Start the API servers", [first])


def check_requirements(host: Host) -> None:
    """The blocks stop if something is missing, or if they are run too early."""
    reader = Reader()
    prepare = "Prepare the manifest"
    for program in ("crictl", "etcdctl", "metastore-core"):
        with missing(host, program):
            reader.is_refused(prepare, host, f"install {program}")
    Reader(setting=f"image={supplies.REGISTRY}/etcd:none").is_refused(prepare, host, "load the image")
    Reader(setting="data=/var/lib/none").is_refused(prepare, host, "this node runs no etcd")
    reader.is_refused("Stop the API servers", host, "prepare this node first")
    for heading in ("Switch to core", "Save a snapshot"):
        reader.is_refused(heading, host, "this node is not prepared")
    reader.is_refused("Change the image", host, "this node does not run core")


def replace(cluster: Cluster) -> None:
    reader = Reader()
    nodes = cluster.nodes
    switch = "Switch to core"
    reader.follow("Prepare the manifest", [*nodes, cluster.first])
    reader.is_refused(switch, cluster.first, "stop the API server first")
    reader.follow("Stop the API servers", [*nodes, cluster.first])
    reader.is_refused("Start the API servers", cluster.first, "switch this node first")
    *followers, leader = sorted(nodes, key=_is_leader)
    for host in followers:
        # On a member with peers, the steps for one node lead here.
        reader.is_refused(switch, leader, "this is the leader")
        reader.follow(switch, [host])
    with missing(leader, "metastore-core"):
        reader.is_refused(switch, leader, "install metastore-core")
    reader.follow(switch, [leader])
    reader.follow("Start the API servers", [*nodes, cluster.first])
    reader.follow("Configure kubeadm", [cluster.first, nodes[-1]])
    reader.is_refused(switch, leader, "this node is not prepared, or has already switched")
    reader.is_refused("Prepare the manifest", leader, "this node runs no etcd")
    reader.is_refused("Undo the switch", leader, "core serves on this node")


def _is_leader(host: Host) -> bool:
    status = json.loads(host.run(f"{ETCDCTL} --endpoints https://localhost:2379 endpoint status -w json"))[0]["Status"]
    return bool(status["leader"] == status["header"]["member_id"])


def renew(cluster: Cluster) -> None:
    before = [node.containers(it, "etcd") for it in cluster.nodes]
    with certificates.renewed(cluster.nodes, 2379, 2380):
        Reader().follow("Renew certificates", cluster.nodes)
    assert all(before) and before == [node.containers(it, "etcd") for it in cluster.nodes], "core has restarted"


def go_back(cluster: Cluster) -> None:
    reader = Reader()
    first, *others = cluster.nodes
    reader.is_refused("Prepare the nodes", first, "install etcdutl")
    first.run("ln -s /opt/etcd/etcdutl /usr/local/bin/")
    reader.is_refused("Prepare the nodes", first, "install the etcdutl of")
    for host in cluster.nodes:
        host.run(f"ln -sf /opt/{cluster.release.etcd}/etcdutl /usr/local/bin/")
    reader.follow("Prepare the nodes", cluster.nodes)
    reader.is_refused("Save a snapshot", first, "stop the API server")
    for host in cluster.nodes:
        reader.follow("Stop the API servers", [host])
        if host is not cluster.nodes[-1]:
            reader.is_refused("Save a snapshot", first, "stop the API server at")
    reader.follow("Save a snapshot", [first])
    for host in others:
        reader.is_refused("Switch to etcd", host, "copy /var/lib/metastore.db")
        first.send("/var/lib/metastore.db", host)
    reader.follow("Switch to etcd", cluster.nodes)
    reader.follow("Start the API servers", cluster.nodes)
    reader.is_refused("Switch to etcd", first, "this node is not prepared, or has already switched")
    reader.is_refused("Prepare the nodes", first, "this node runs no core")
    reader.follow("Configure kubeadm for etcd", [first])
    assert "metastore" not in cluster.kubectl("get configmap kubeadm-config --namespace kube-system -o yaml")
