"""The API server, the controllers and the scheduler."""

from pathlib import Path

from kubernetes.apiserver.api import Api
from kubernetes.apiserver.certificates import Certificates
from kubernetes.pod.node import network, paths
from kubernetes.pod.node.daemons import Daemons, configuration
from kubernetes.pod.node.network import Stack

PORT = 6443


def client() -> Api:
    """The administrator's client of the node in which this process runs."""
    return Api(PORT, paths.KEYS, "admin", network.stacks()[0].node)


def kubeconfig(user: str) -> Path:
    server = f"https://{network.with_port(network.stacks()[0].node, PORT)}"
    keys = {"client-certificate": paths.KEYS / f"{user}.crt", "client-key": paths.KEYS / f"{user}.key"}
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "node", "cluster": {"server": server, "certificate-authority": paths.KEYS / "ca.crt"}}],
        "users": [{"name": user, "user": keys}],
        "contexts": [{"name": "node", "context": {"cluster": "node", "user": user}}],
        "current-context": "node",
    }
    file = paths.HOME / f"{user}.kubeconfig"
    if not file.exists():
        configuration(file.name, content).chmod(0o600)
    return file


def start_api_server(daemons: Daemons, stacks: list[Stack], store: str) -> None:
    keys = Certificates(paths.KEYS, [address for it in stacks for address in (it.node, it.api_service)])
    keys.sign("scheduler", "/CN=system:kube-scheduler", "extendedKeyUsage=clientAuth")
    kubeconfig("admin")
    flags = {
        "etcd-servers": store,
        "bind-address": stacks[0].node,
        "advertise-address": stacks[0].node,
        "secure-port": PORT,
        "service-cluster-ip-range": ",".join(it.services for it in stacks),
        "authorization-mode": "Node,RBAC",
        "enable-admission-plugins": "NodeRestriction",
        "client-ca-file": keys / "ca.crt",
        "tls-cert-file": keys / "server.crt",
        "tls-private-key-file": keys / "server.key",
        "kubelet-client-certificate": keys / "admin.crt",
        "kubelet-client-key": keys / "admin.key",
        "kubelet-preferred-address-types": "InternalIP",
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": keys / "accounts.pub",
        "service-account-signing-key-file": keys / "accounts.key",
    }
    daemons.start("kube-apiserver", flags)


def start_controllers(daemons: Daemons) -> Api:
    api = client()
    daemons.until(lambda: api.get("/readyz"), "the API server is ready")
    # There is one of each, and on a busy machine it could lose an election's lease.
    alone = {"leader-elect": "false", "secure-port": 0}
    flags = {
        "kubeconfig": kubeconfig("controller-manager"),
        "use-service-account-credentials": "true",
        "service-account-private-key-file": paths.KEYS / "accounts.key",
        "root-ca-file": paths.KEYS / "ca.crt",
        "flex-volume-plugin-dir": paths.HOME / "plugins",
        "node-monitor-grace-period": "10m",
        "pvclaimbinder-sync-period": "2s",
    }
    daemons.start("kube-controller-manager", alone | flags)
    # If the scheduler misses the event that a Pending pod waits for, it tries again after five minutes by default.
    flags = {"kubeconfig": kubeconfig("scheduler"), "pod-max-in-unschedulable-pods-duration": "5s"}
    daemons.start("kube-scheduler", alone | flags)
    return api


def accepts_pods(api: Api, namespace: str) -> bool:
    """Raises `Refused` until the controllers have created what each pod of the namespace refers to."""
    objects = ("serviceaccounts/default", "configmaps/kube-root-ca.crt")
    return all(api.get(f"/api/v1/namespaces/{namespace}/{it}") for it in objects)
