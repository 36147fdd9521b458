"""A host with containerd, kubelet and kubeadm, as an administrator prepares it for `kubeadm init` or `join`."""

import json

from framework import kubelets
from framework.waiting import until

from hosts.kubeadm import supplies
from hosts.kubeadm.supplies import Kubernetes
from hosts.machine.host import Host
from hosts.machine.network import ADDRESSES
from hosts.stage import Stage

# It stands in for a load balancer: the name has the addresses of all nodes, and clients try one after another.
ENDPOINT = "control-plane"
NODES = 3
PACKAGES = ("containerd", "runc", "containernetworking-plugins", "iptables", "openssl")
CTR = " ".join(kubelets.CTR)
# The unit and the drop-in of Kubernetes' packages, in one file.
KUBELET = """[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/local/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \\
  --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS
Restart=always
RestartSec=2
[Unit]
StartLimitIntervalSec=0
[Install]
WantedBy=multi-user.target
"""
CONTAINERD = "[Service]\nExecStartPre=\nOOMScoreAdjust=0\nLimitNOFILE=4096\nLimitNPROC=\nLimitCORE=\n"


def boot(stage: Stage, release: Kubernetes) -> Host:
    host = stage.host(PACKAGES, (), supplies.shared(stage.programs), plain=["/var/lib/containerd"])
    host.run("systemctl stop containerd")
    _give_a_network(host)
    _make_up_for_the_kernel(host)
    containerd = kubelets.CONTAINERD.format(pause=supplies.PAUSE, plugins="/usr/lib/cni", networks="/etc/cni/net.d")
    host.put("/etc/containerd/config.toml", containerd)
    host.put("/etc/systemd/system/containerd.service.d/unprivileged.conf", CONTAINERD)
    host.put("/etc/systemd/system/kubelet.service", KUBELET)
    host.put("/etc/crictl.yaml", f"runtime-endpoint: {kubelets.SOCKET}\ntimeout: 60\n")
    host.run("""
        ln -s /opt/crictl/crictl /opt/etcd/etcdctl /usr/local/bin/
        systemctl daemon-reload
        systemctl start containerd
        systemctl enable kubelet
    """)
    until(lambda: host.run("crictl info"), f"containerd answers on {host.name}")
    install(host, release, "kubeadm", "kubelet", "kubectl")
    load_images(host, release)
    return host


def reboot(host: Host) -> None:
    host.reboot()
    _make_up_for_the_kernel(host)
    until(lambda: host.run("crictl info"), f"containerd answers on {host.name}")


def _make_up_for_the_kernel(host: Host) -> None:
    """All of this is lost at a reboot."""
    # kubeadm finds the node's address by the default route. No host has the gateway's address.
    host.run(f"ip route add default via {host.address.rpartition('.')[0]}.254; echo 1 >/proc/sys/net/ipv4/ip_forward")
    for name, value in kubelets.SYSCTLS.items():
        host.put(f"/run/sysctls/{name}", f"{value}\n")
        host.run(f"test ! -e /proc/sys/{name} || mount --bind /run/sysctls/{name} /proc/sys/{name}")
    host.run("ln -s null /dev/kmsg")


def _give_a_network(host: Host) -> None:
    addresses = list(ADDRESSES.values())[:NODES]
    host.run("cat >>/etc/hosts", stdin="".join(f"{it} {ENDPOINT}\n" for it in addresses))
    pods = kubelets.pod_network([f"198.19.{addresses.index(host.address)}.0/24"])
    host.put("/etc/cni/net.d/pods.conflist", json.dumps(pods))


def install(host: Host, release: Kubernetes, *programs: str) -> None:
    host.run(f"ln -sf {' '.join(f'/opt/{release.version}/{it}' for it in programs)} /usr/local/bin/")


def load_images(host: Host, release: Kubernetes) -> None:
    host.run(f'for archive in /opt/images/{release.version}/*.tar; do {CTR} import "$archive"; done')


def load_core(host: Host, *names: str) -> None:
    host.run(f"{CTR} import /opt/images/etcd.tar; {CTR} tag --force {supplies.BUILT} {' '.join(names)}")


def install_metastore(host: Host) -> None:
    host.run("dpkg --install /opt/packages/*.deb")


def containers(host: Host, name: str) -> list[str]:
    """The ids of the running containers with this name."""
    return host.run(f"crictl ps --quiet --name '^{name}$'").split()
