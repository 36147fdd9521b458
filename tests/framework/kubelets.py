"""How containerd and kubelet run in namespaces, without changing a setting of the machine."""

from collections.abc import Sequence

SOCKET = "unix:///run/containerd/containerd.sock"
CTR = ["ctr", "--namespace=k8s.io", "images"]
# A lower OOM score would require CAP_SYS_RESOURCE, so no program here asks for one.
CONTAINERD = """version = 2
disabled_plugins = [
  "io.containerd.internal.v1.opt",
  "io.containerd.snapshotter.v1.aufs",
  "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.zfs",
]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{ bin_dir = "{plugins}", conf_dir = "{networks}" }}
"""
# kubelet refuses to start unless it reads these values, or may set them. They apply to the whole machine.
SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
CONFIGURATION = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "containerRuntimeEndpoint": SOCKET,
    "cgroupDriver": "cgroupfs",
    "protectKernelDefaults": True,
    "makeIPTablesUtilChains": False,
    "oomScoreAdj": 0,
    "failSwapOn": False,
    # The machine's disk is not the node's concern, and no deleted image could be pulled again.
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"memory.available": "50Mi"},
    # By default, a changed ConfigMap or Secret takes a minute to reach a pod, and restarts wait for up to five minutes.
    "syncFrequency": "5s",
    "crashLoopBackOff": {"maxContainerRestartPeriod": "3s"},
    "featureGates": {"KubeletCrashLoopBackOffMax": True},
}


def pod_network(ranges: Sequence[str]) -> dict[str, object]:
    """The configuration of CNI. With ptp the node routes every packet, so that its firewall can separate pods."""
    addresses = {
        "type": "host-local",
        "ranges": [[{"subnet": it}] for it in ranges],
        "routes": [{"dst": "::/0" if ":" in it else "0.0.0.0/0"} for it in ranges],
    }
    return {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
