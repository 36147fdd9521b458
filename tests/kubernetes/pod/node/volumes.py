"""Provides local volumes. Each claim gets an empty file system whose root belongs to root, as from a CSI driver."""

import re
import shutil
import time
from pathlib import Path

from framework.commands import command

from kubernetes.apiserver.api import Api, Mirror
from kubernetes.pod.node import mounts, paths

# The storage classes: ext4 on a loop device, which is the default, and tmpfs.
ON_DISK, IN_MEMORY = "disk", "memory"
PROVISIONER = "metastore.test/local"
UNITS = {"": 1, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40, "k": 10**3, "M": 10**6, "G": 10**9}


def quantity(text: str) -> int:
    number, unit = re.findall(r"([\d.]+)(\w*)", text)[0]
    return int(float(number) * UNITS[unit])


def directory(claim: dict) -> Path:
    """Where the claim's volume is mounted in the node."""
    return paths.VOLUMES / (claim["spec"].get("volumeName") or f"pvc-{claim['metadata']['uid']}")


class Provisioner:
    def __init__(self, api: Api) -> None:
        self.api = api
        paths.VOLUMES.mkdir()
        for name in (ON_DISK, IN_MEMORY):
            default = {"storageclass.kubernetes.io/is-default-class": str(name == ON_DISK).lower()}
            created = {"metadata": {"name": name, "annotations": default}, "provisioner": PROVISIONER}
            api.post("/apis/storage.k8s.io/v1/storageclasses", created)
        self.claims = Mirror(api, "/api/v1/persistentvolumeclaims")
        self.volumes = Mirror(api, "/api/v1/persistentvolumes")

    def work(self) -> bool:
        """One round. It may be repeated after any failure."""
        time.sleep(0.2)
        volumes = {it["metadata"]["name"]: it for it in self.volumes.items()}
        for claim in self.claims.items():
            is_ours = claim["spec"].get("storageClassName") in (ON_DISK, IN_MEMORY)
            if is_ours and not claim["spec"].get("volumeName") and directory(claim).name not in volumes:
                self.provide(claim)
        for name, volume in volumes.items():
            is_retained = volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
            if volume["status"].get("phase") == "Released" and not is_retained:
                self.remove(name)
        return True

    def provide(self, claim: dict) -> None:
        spec, mount = claim["spec"], directory(claim)
        size = spec["resources"]["requests"]["storage"]
        if not mount.is_mount():
            _mount(mount, quantity(size), spec["storageClassName"])
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [mounts.NAME]}
        volume = {
            "capacity": {"storage": size},
            "accessModes": spec["accessModes"],
            "storageClassName": spec["storageClassName"],
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {it: claim["metadata"][it] for it in ("namespace", "name", "uid")},
            "local": {"path": str(mount)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        }
        # With this annotation, Kubernetes leaves the deletion to the provisioner.
        metadata = {"name": mount.name, "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER}}
        self.api.post("/api/v1/persistentvolumes", {"metadata": metadata, "spec": volume})

    def remove(self, name: str) -> None:
        mount = paths.VOLUMES / name
        # A pod that was deleted by force may still run.
        if mount.is_mount():
            command("umount", "--lazy", mount)
        mount.with_suffix(".ext4").unlink(missing_ok=True)
        shutil.rmtree(mount, ignore_errors=True)
        self.api.delete(f"/api/v1/persistentvolumes/{name}")


def _mount(mount: Path, size: int, storage_class: str) -> None:
    mount.mkdir(exist_ok=True)
    if storage_class == IN_MEMORY:
        command("mount", "-t", "tmpfs", "-o", f"size={size},mode=755", "tmpfs", mount)
        return
    image = mount.with_suffix(".ext4")
    command("truncate", f"--size={size}", image)
    # The file is sparse, and the options keep it so.
    command("mkfs.ext4", "-q", "-F", "-m0", "-E", "lazy_itable_init=1,lazy_journal_init=1", image)
    command("mount", "-o", "loop,noinit_itable", image, mount)
