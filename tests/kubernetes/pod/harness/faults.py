"""What the node can do to a release."""

import contextlib
import itertools
import os
from collections.abc import Iterator
from pathlib import Path

from framework.commands import command
from framework.waiting import until

from kubernetes.pod.harness.release import Release
from kubernetes.pod.node import images, mounts

PEER_PORT = 2380

_numbers = itertools.count()


@contextlib.contextmanager
def dropping(hook: str, *matches: str) -> Iterator[None]:
    """The node's firewall drops these packets: `forward` sees those between pods, and `input` those to the node."""
    table = f"inet fault{os.getpid()}_{next(_numbers)}"
    rules = "".join(f"{it} drop\n" for it in matches)
    command(
        "nft",
        "--file=-",
        stdin=f"table {table} {{\nchain {hook} {{\ntype filter hook {hook} priority -10\n{rules}}}\n}}",
    )
    try:
        yield
    finally:
        command("nft", "delete", "table", *table.split())


def cut_off(at: Release, ordinal: int) -> contextlib.AbstractContextManager[None]:
    """The other members talk only to each other, so a successor of the pod is cut off, too."""
    others = "{ " + ", ".join(it.address for number, it in at.pods().items() if number != ordinal) + " }"
    directions = [f"ip saddr {others} ip daddr != {others}", f"ip daddr {others} ip saddr != {others}"]
    return dropping("forward", *(f"{it} tcp {side} {PEER_PORT}" for it in directions for side in ("sport", "dport")))


@contextlib.contextmanager
def unschedulable(at: Release, *ordinals: int) -> Iterator[None]:
    """New pods with these ordinals stay Pending, because another pod on the node has an anti-affinity to them."""
    names = {"key": "statefulset.kubernetes.io/pod-name", "operator": "In", "values": list(map(at.pod_name, ordinals))}
    term = {"labelSelector": {"matchExpressions": [names]}, "topologyKey": "kubernetes.io/hostname"}
    security = {
        "runAsNonRoot": True,
        "runAsUser": 65532,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    spec = {
        "nodeName": mounts.NAME,
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}},
        "containers": [{"name": "sleep", "image": images.PAUSE, "securityContext": security}],
    }
    name = f"obstacle-{next(_numbers)}"
    at.api.post(f"{at.namespace.path}/pods", {"metadata": {"name": name}, "spec": spec})
    until(lambda: any(it.name == name and it.is_ready for it in at.namespace.pods.every()), "the obstacle runs")
    yield
    at.api.delete(f"{at.namespace.path}/pods/{name}", gracePeriodSeconds=0)
    # The scheduler does not notice that the obstacle is gone, so the pods that wait for it are created again.
    at.api.delete(f"{at.namespace.path}/pods?fieldSelector=spec.nodeName%3D")


@contextlib.contextmanager
def down(at: Release, ordinal: int) -> Iterator[None]:
    """The pod is deleted, and its successor stays Pending."""
    with unschedulable(at, ordinal):
        at.delete(ordinal)
        yield


def fill_disk(file: Path, free: float) -> None:
    """Lets the file take all of its volume but this part; 0: every byte."""
    stat = os.statvfs(file.parent)
    length = int((stat.f_bavail - free * stat.f_blocks) * stat.f_frsize * 0.98)
    command("fallocate", "--length", max(length, 1), file)
    if free:
        return
    with open(file, "ab", buffering=0) as out:
        for size in (1 << 20, 1 << 12, 1):
            with contextlib.suppress(OSError):
                while out.write(bytes(size)) == size:
                    pass
