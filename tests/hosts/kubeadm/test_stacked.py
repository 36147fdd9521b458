"""Core in kubeadm's static Pod, as kubeadm.md describes."""

import dataclasses
import json

import pytest
from framework.pages import Page, filled
from framework.waiting import until

from hosts.kubeadm import certificates, node, supplies, undo
from hosts.kubeadm.cluster import ETCDCTL, KUBECTL, Cluster
from hosts.kubeadm.reader import STATE, Reader, missing
from hosts.kubeadm.writer import Writer
from hosts.machine.host import Host
from hosts.manual import released
from hosts.manual.member import removal
from hosts.manual.migration import COMPLETE, EXPORT, PROGRAM, Move, Operator
from hosts.manual.moves import CANCEL, CANCEL_DISCARDING, TO_ETCD, UNDO_DISCARDING, UNDO_START, UNDO_STOP
from hosts.stage import Stage

pytestmark = [pytest.mark.extended, pytest.mark.named]

PAGE = Page("deploy/kubeadm.md")
_BLOCKS = PAGE.blocks("Replace stacked etcd")
PREPARE = filled(_BLOCKS[0], {"REGISTRY": supplies.REGISTRY})
STOP_API_SERVER, START_API_SERVER, CONFIGURE = _BLOCKS[1], *_BLOCKS[5:]
TO_CORE = Move(PREPARE, *_BLOCKS[2:5])
CHANGE_IMAGE = filled(PAGE.block("Change the image"), {"REGISTRY": supplies.REGISTRY})
# Restarts core with an image that `change-image` would refuse.
EDIT_IMAGE = """
cd /etc/kubernetes
stop_pod kube-apiserver
stop_pod etcd
sed -i 's|image: .*|image: {image}|' etcd.yaml &&
mv etcd.yaml kube-apiserver.yaml manifests/
"""
# As many guides for a restore do. kubeadm's configuration keeps the old directory, with the old data.
EDIT_DIRECTORY = """
cd /etc/kubernetes
stop_pod kube-apiserver
stop_pod etcd
cp -a /var/lib/etcd /var/lib/edited &&
sed -i -e 's|/var/lib/etcd|/var/lib/edited|' -e '/--data-dir/a\\    - --quota-backend-bytes=4000000000' etcd.yaml &&
mv etcd.yaml kube-apiserver.yaml manifests/
"""
CORRECT_DIRECTORY = """
cd /etc/kubernetes
stop_pod etcd
sed -i 's|/var/lib/etcd|/var/lib/edited|' etcd.yaml && mv etcd.yaml manifests/
"""
SWAP = """
cd /etc/kubernetes
stop_pod etcd
mv {path} /root/swapping && mv {other} {path} && mv /root/swapping {other} &&
mv etcd.yaml manifests/
"""


def test_kubeadm_replaces_etcd(stage: Stage) -> None:
    cluster = Cluster(stage, supplies.OLD)
    cluster.grow()
    with Writer(cluster) as writer:
        writer.check("kubeadm's joins", is_core=False)
        for host in cluster.nodes:
            provide(host)
        undo_after_the_conversion(cluster)
        writer.check("the undo of an unfinished move", is_core=False)
        check_requirements(cluster)
        move_with_mistakes(cluster, TO_CORE)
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
        provide_etcdutl(cluster)
        move_with_mistakes(cluster, TO_ETCD)
        writer.check("going back", is_core=False)

    # An undo drops the writes since the move, so no client writes meanwhile.
    move(cluster, TO_CORE)
    cluster.kubectl("create configmap undone")
    operator(cluster).undo_with_mistakes(UNDO_STOP, UNDO_START)
    operator(cluster).run(START_API_SERVER)
    configure(cluster, is_core=False)
    assert "undone" not in cluster.kubectl("get configmaps")
    cluster.check_members(is_core=False)
    remove_a_lost_member(cluster)


def test_kubeadm_grows_from_one_node(stage: Stage) -> None:
    cluster = Cluster(stage, supplies.OLD)
    first = cluster.first
    with Writer(cluster) as writer:
        writer.check("kubeadm init", is_core=False)
        provide(first)
        move(cluster, TO_CORE)
        writer.check("the switch to core", is_core=True)
        provide_etcdutl(cluster)
        move(cluster, TO_ETCD)
        writer.check("going back", is_core=False)

        hands = operator(cluster)
        hands.move(TO_CORE, stop_clients=lambda: hands.run(STOP_API_SERVER))
        hands.run(START_API_SERVER)
        Reader().enter(first, EDIT_IMAGE.format(image=supplies.image_names()[0]))
        writer.check("the edit of the manifest", is_core=True)
        hands.is_refused(first, CONFIGURE, "REPOSITORY/etcd:TAG")
        hands.run(CHANGE_IMAGE, first, first)
        configure(cluster, is_core=True)
        renew(cluster)
        writer.check("the change of the image", is_core=True)
        cluster.grow(supplies.image_names()[1])
        writer.check("kubeadm's joins", is_core=True)


def test_kubeadm_starts_no_api_server_on_other_data(stage: Stage) -> None:
    cluster = Cluster(stage, supplies.OLD)
    first = cluster.first
    hands = operator(cluster)
    provide(first)
    link_etcdutl(cluster)
    Reader().enter(first, EDIT_DIRECTORY)
    until(lambda: cluster.kubectl("create configmap after-the-edit"), "the API server runs again")

    def refuse_other_data(path: str, other: str) -> None:
        """The store is replaced between the last two steps."""
        Reader().enter(first, SWAP.format(path=path, other=other))
        done = hands.attempt(first, START_API_SERVER)
        assert done.status == 1 and "does not have the data that was moved" in done.errors, done
        assert COMPLETE not in first.run(f"{PROGRAM} status")
        assert not node.containers(first, "kube-apiserver")

    hands.move(TO_CORE, stop_clients=lambda: hands.run(STOP_API_SERVER))
    first.run("metastore-core restore /var/lib/etcd --data-dir /root/other --bump-revision 0")
    refuse_other_data("/var/lib/edited", "/root/other")
    Reader().enter(first, SWAP.format(path="/var/lib/edited", other="/root/other"))
    assert COMPLETE in hands.run(START_API_SERVER)
    cluster.kubectl("create configmap in-core")

    hands.is_refused(first, TO_ETCD.prepare, "in /var/lib/etcd, but core runs the member host-a in /var/lib/edited")
    settings = f"{KUBECTL} --namespace kube-system get configmap kubeadm-config --output yaml"
    first.run(f"{settings} | sed 's|dataDir: /var/lib/etcd|dataDir: /var/lib/edited|' | {KUBECTL} replace --filename -")
    for patch, problem in [
        ({"volumes": [{"name": "etcd-data", "hostPath": {"path": "/var/lib/etcd"}}]}, "does not mount the host's"),
        ({"containers": [{"name": "etcd", "args": ["--quota-backend-bytes=4096"]}]}, "raise --quota-backend-bytes"),
    ]:
        first.put("/root/patches/etcd.json", json.dumps({"spec": patch}))
        hands.is_refused(first, f"{TO_ETCD.prepare.strip()} --patches /root/patches", problem)
    prepared = hands.move(TO_ETCD, stop_clients=lambda: hands.run(STOP_API_SERVER))
    assert "lacks the current value of --quota-backend-bytes" in prepared, prepared

    refuse_other_data("/var/lib/edited/member", "/var/lib/etcd/member")
    hands.run(CANCEL_DISCARDING + "\n" + START_API_SERVER)
    cluster.check_members(is_core=True)
    first.run("sed -i s/4096/3000000000/ /root/patches/etcd.json")
    move(cluster, dataclasses.replace(TO_ETCD, prepare=f"{TO_ETCD.prepare.strip()} --patches /root/patches"))
    first.run("grep quota-backend-bytes=3000000000 /etc/kubernetes/manifests/etcd.yaml")
    cluster.check_members(is_core=False)
    cluster.kubectl("get configmaps after-the-edit in-core")


@released.REQUIRED
def test_kubeadm_continues_moves_of_the_last_release(stage: Stage) -> None:
    cluster = Cluster(stage, supplies.OLD)
    first = cluster.first
    hands = operator(cluster)
    provide(first)
    released.install(first)
    link_etcdutl(cluster)
    written = []

    def begin(blocks: Move, steps: int) -> None:
        written.append(f"before-{len(written)}")
        until(lambda: cluster.kubectl(f"create configmap {written[-1]}"), "the API server accepts a write")
        first.run(f"rm -f {EXPORT}")
        for block in [blocks.prepare, STOP_API_SERVER, blocks.stop, blocks.convert, blocks.start][:steps]:
            hands.run(released.block(block))

    def expect(*blocks: str, is_core: bool) -> None:
        for block in (*blocks, START_API_SERVER):
            hands.run(block)
        cluster.check_members(is_core)
        cluster.kubectl(f"get configmaps {' '.join(written)}")

    for steps in (4, 5):
        begin(TO_CORE, steps)
        expect(UNDO_STOP, UNDO_DISCARDING, is_core=False)
    for steps in (1, 4, 5):
        for blocks in (TO_CORE, TO_ETCD):
            begin(blocks, steps)
            hands.follow_messages(first)
            configure(cluster, is_core=blocks is TO_CORE)
            expect(is_core=blocks is TO_CORE)

    Reader().enter(first, EDIT_DIRECTORY)
    begin(TO_CORE, 5)
    expect(is_core=True)
    begin(TO_ETCD, 4)
    expect(CANCEL, is_core=True)

    # That program starts etcd in the directory of kubeadm's configuration, which has the data from before the edit.
    begin(TO_ETCD, 5)
    hands.is_refused(first, START_API_SERVER, "etcd uses /var/lib/etcd, but the moved data is in /var/lib/edited")
    assert COMPLETE not in first.run(f"{PROGRAM} status")
    Reader().enter(first, CORRECT_DIRECTORY)
    assert "no earlier revision to compare" in hands.run(START_API_SERVER)
    expect(is_core=False)


def provide(host: Host) -> None:
    node.install_metastore(host)
    node.load_core(host, *supplies.image_names())


def undo_after_the_conversion(cluster: Cluster) -> None:
    """Core has not served, so the undo requires no --discard-writes."""
    hands = operator(cluster)
    first, converter, last = hands.in_order()
    hands.run(TO_CORE.prepare)
    hands.run(STOP_API_SERVER)
    hands.run(TO_CORE.stop, *first, converter, *last)
    hands.run(TO_CORE.convert, converter)
    hands.run(UNDO_STOP)
    hands.run(UNDO_START)
    hands.run(UNDO_START, converter)
    hands.run(START_API_SERVER)


def remove_a_lost_member(cluster: Cluster) -> None:
    """The API server starts without a member that the record of the migration still names."""
    lost = cluster.nodes[-1]
    lost.run("mv /etc/kubernetes/manifests/etcd.yaml /root")
    until(lambda: not node.containers(lost, "etcd"), "the member has stopped")
    operator(cluster).is_refused(cluster.first, START_API_SERVER, "remove that member if it is lost")
    command = removal(lost.name, f"{ETCDCTL} --endpoints https://localhost:2379")
    until(lambda: cluster.first.run(command), "the others accept the removal")
    operator(cluster).run(START_API_SERVER, cluster.first)


def operator(cluster: Cluster) -> Operator:
    return Operator(cluster.nodes, STATE, reboot=node.reboot)


def check_requirements(cluster: Cluster) -> None:
    hands = operator(cluster)
    host = cluster.first
    for program in ("crictl", "kubectl", "metastore-core"):
        with missing(host, program):
            hands.is_refused(host, PREPARE, f"{program} is missing")
    hands.is_refused(host, f"{PROGRAM} move-in prepare --kubeadm {supplies.REGISTRY}/etcd:none", "load it")
    hands.is_refused(host, f"{PROGRAM} move-in prepare", "add --kubeadm")
    hands.is_refused(host, STOP_API_SERVER, "not prepared")
    hands.is_refused(host, CHANGE_IMAGE, "does not run core")


def move(cluster: Cluster, blocks: Move) -> None:
    hands = operator(cluster)
    hands.move(blocks, stop_clients=lambda: hands.run(STOP_API_SERVER))
    hands.run(START_API_SERVER)
    configure(cluster, is_core=blocks is TO_CORE)


def move_with_mistakes(cluster: Cluster, blocks: Move) -> None:
    value = blocks.start.split()[1]
    client = f"{ETCDCTL} --endpoints https://localhost:2379"

    def write(host: Host) -> None:
        until(lambda: host.run(f"{client} put between-the-stops {value}"), "the others accept a write")
        operator(cluster).is_refused(cluster.first, START_API_SERVER, "has not finished")

    operator(cluster).move_with_mistakes(blocks, write)
    assert cluster.first.run(f"{client} get between-the-stops --print-value-only") == f"{value}\n"
    configure(cluster, is_core=blocks is TO_CORE)


def configure(cluster: Cluster, is_core: bool) -> None:
    operator(cluster).run(CONFIGURE, cluster.first, cluster.nodes[-1])
    assert ("metastore" in cluster.kubectl("get configmap kubeadm-config --namespace kube-system -o yaml")) == is_core


def renew(cluster: Cluster) -> None:
    before = [node.containers(it, "etcd") for it in cluster.nodes]
    with certificates.renewed(cluster.nodes, 2379, 2380):
        operator(cluster).run(PAGE.block("Renew certificates"))
    assert all(before) and before == [node.containers(it, "etcd") for it in cluster.nodes], "core has restarted"


def provide_etcdutl(cluster: Cluster) -> None:
    """The rehearsal refuses a node without the tool, and one with a newer tool than its etcd."""
    hands = operator(cluster)
    hands.is_refused(cluster.first, TO_ETCD.prepare, "install the etcdutl of")
    cluster.first.run("ln -s /opt/etcd/etcdutl /usr/local/bin/")
    hands.is_refused(cluster.first, TO_ETCD.prepare, "install the etcdutl of")
    link_etcdutl(cluster)


def link_etcdutl(cluster: Cluster) -> None:
    for host in cluster.nodes:
        host.run(f"ln -sf /opt/{cluster.release.etcd}/etcdutl /usr/local/bin/")
