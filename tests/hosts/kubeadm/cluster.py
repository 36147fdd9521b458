"""What an administrator does with kubeadm itself, and what the cluster's store then contains."""

import json
import secrets

from framework import kubelets
from framework.waiting import until

from hosts.kubeadm import node, supplies
from hosts.kubeadm.supplies import Kubernetes
from hosts.machine.host import Host
from hosts.stage import Stage

KUBEADM = "kubeadm.k8s.io/v1beta4"
# The machine's kernel configuration and modules are hidden from the hosts, and the cluster has no CoreDNS. The Job has
# 20 seconds, which a busy machine can miss.
IGNORED = "--ignore-preflight-errors=SystemVerification,CoreDNSUnsupportedPlugins,CoreDNSMigration,CreateJob"
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
PKI = "/etc/kubernetes/pki"
# etcdctl and curl have the same options for these.
TLS = f"--cacert {PKI}/etcd/ca.crt --cert {PKI}/apiserver-etcd-client.crt --key {PKI}/apiserver-etcd-client.key"
ETCDCTL = f"/opt/etcd/etcdctl {TLS} --command-timeout 30s"
SECONDS = 1200
# On a busy machine, a controller would lose its lease, and its restart would make the machine busier.
PATIENT = {
    "extraArgs": [
        {"name": f"leader-elect-{name}", "value": value}
        for name, value in {"lease-duration": "60s", "renew-deadline": "50s", "retry-period": "5s"}.items()
    ]
}


class Cluster:
    def __init__(self, stage: Stage, release: Kubernetes) -> None:
        """Creates the first control plane node, with stacked etcd."""
        self.stage = stage
        self.release = release
        self.nodes = [node.boot(stage, release)]
        self._certificate_key = secrets.token_hex(32)
        configuration = {
            "apiVersion": KUBEADM,
            "kind": "ClusterConfiguration",
            "kubernetesVersion": f"v{release.version}",
            "controlPlaneEndpoint": f"{node.ENDPOINT}:6443",
            "imageRepository": supplies.KUBERNETES_REGISTRY,
            "encryptionAlgorithm": "ECDSA-P256",
            "controllerManager": PATIENT,
            "scheduler": PATIENT,
            "dns": {"disabled": True},
            "proxy": {"disabled": True},
        }
        documents = "\n---\n".join(map(json.dumps, [configuration, kubelets.CONFIGURATION]))
        self.first.put("/root/kubeadm.yaml", documents)
        self.first.run(f"kubeadm init --config /root/kubeadm.yaml {IGNORED}", timeout=SECONDS)

    @property
    def first(self) -> Host:
        return self.nodes[0]

    def kubectl(self, words: str) -> str:
        return self.first.run(f"{KUBECTL} {words}")

    def grow(self, core: str = "") -> None:
        """Joins nodes until there are three. They have core's image if `core` names it."""
        while len(self.nodes) < node.NODES:
            host = node.boot(self.stage, self.release)
            if core:
                node.load_core(host, core)
            self.join(host)

    def join(self, host: Host) -> None:
        key = f"--certificate-key {self._certificate_key}"
        self.first.run(f"kubeadm init phase upload-certs --upload-certs {key}")
        line = self.first.run(f"kubeadm token create --print-join-command {key}").strip()
        host.run(f"{line} {IGNORED}", timeout=SECONDS)
        self.nodes.append(host)

    def reset(self, host: Host) -> None:
        output = host.run("kubeadm reset --force 2>&1", timeout=SECONDS)
        assert "Failed to remove etcd member" not in output, output
        self.nodes.remove(host)
        self.kubectl(f"delete node {host.name}")

    def upgrade(self, release: Kubernetes) -> None:
        """Follows Kubernetes' manual, but drains no node, because none has other Pods."""
        for host in self.nodes:
            self.wait_until_ready()
            node.load_images(host, release)
            node.install(host, release, "kubeadm")
            verb = f"apply v{release.version} --yes" if host is self.first else "node"
            host.run(f"kubeadm upgrade {verb} {IGNORED}", timeout=SECONDS)
        for host in self.nodes:
            node.install(host, release, "kubelet", "kubectl")
            host.run("systemctl restart kubelet")
        self.release = release
        self.wait_until_ready()
        for host in self.nodes:
            served = host.run(f"{KUBECTL} --server https://{host.address}:6443 get --raw /version")
            assert json.loads(served)["gitVersion"].startswith(f"v{release.version}"), served

    def wait_until_ready(self) -> None:
        every = "wait --for=condition=Ready --timeout=10s --namespace kube-system --all"
        until(
            lambda: self.kubectl(f"{every} nodes") and self.kubectl(f"{every} pods -l tier=control-plane"),
            "all is ready",
        )

    def check_members(self, is_core: bool, port: int = 2379) -> int:
        """Each node has one voter of one cluster, and their hashes are equal at the revision that this returns."""
        urls = [f"https://{it.address}:{port}" for it in self.nodes]
        for url in urls:
            members = json.loads(self.first.run(f"{ETCDCTL} --endpoints {url} member list -w json"))["members"]
            voters = sorted(it.get("name", "") for it in members if not it.get("isLearner"))
            assert voters == sorted(it.name for it in self.nodes) and len(members) == len(voters), members
            metrics = self.first.run(f"curl -sSf {TLS} {url}/metrics")
            assert ("\nmetastore_" in metrics) == is_core, f"{url} is the other store"
        revision, hashes = until(lambda: self._hashes(urls), "no compaction falls between the members' hashes")
        assert len(hashes) == 1, f"the members differ at revision {revision}: {hashes}"
        return revision

    def _hashes(self, urls: list[str]) -> tuple[int, set[tuple[int, int]]] | None:
        """A revision that all members have applied, and their cluster ids and hashes, if those are comparable."""
        reads = [json.loads(self.first.run(f"{ETCDCTL} --endpoints {it} get none -w json")) for it in urls]
        revision = reads[0]["header"]["revision"]
        answers = self.first.run(f"{ETCDCTL} --endpoints {','.join(urls)} endpoint hashkv --rev {revision} -w json")
        found = [it["HashKV"] for it in json.loads(answers)]
        if len({it.get("compact_revision") for it in found}) > 1:
            return None
        return revision, {(it["header"]["cluster_id"], it["hash"]) for it in found}
