"""The programs and images of the nodes, which reach no registry."""

import functools
import os
from dataclasses import dataclass
from pathlib import Path

from framework import archives, tools
from framework.commands import command
from framework.machine import ROOT

from hosts.stage import BUILD_SECONDS, Programs

# A pull of a missing image fails at once, on the node's own loopback.
KUBERNETES_REGISTRY = "localhost/kubernetes"
REGISTRY = "localhost/team"
PAUSE = f"{KUBERNETES_REGISTRY}/pause:1"
# The name that tests/framework/images/build gives the image for etcd's place.
BUILT = "localhost/metastore-etcd:test"
# conda-forge's programs need no library, but they name the loader.
LOADER = Path("/lib64/ld-linux-x86-64.so.2")


@dataclass(frozen=True)
class Kubernetes:
    version: str
    # The directory of tests/tools with the minor version of etcd that this kubeadm installs.
    etcd: str

    @functools.cached_property
    def programs(self) -> Path:
        packages = [f"kubernetes-{it}={self.version}" for it in ("server", "node", "client")]
        return tools.installed_by(".ci/conda", "--no-deps", *packages) / "bin"

    def write_images(self, directory: Path) -> None:
        """Under the names that kubeadm expects. Those of the addons, which never run, are given to the sandbox's."""
        listing = ["config", "images", "list", f"--kubernetes-version=v{self.version}"]
        names = command(self.programs / "kubeadm", *listing, f"--image-repository={KUBERNETES_REGISTRY}").split()
        by_program = {it.rpartition("/")[2].partition(":")[0]: it for it in names}
        for program in ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd"):
            source = tools.built(self.etcd) if program == "etcd" else self.programs
            files = {f"bin/{program}": source / program, str(LOADER.relative_to("/")): LOADER}
            archives.write(directory / f"{program}.tar", [by_program.pop(program)], files)
        # Before an upgrade, kubeadm runs `pause -v` as a Job.
        pause = ["sh", "-c", 'test "$0" = -v || exec sleep inf']
        archives.write(directory / "pause.tar", [PAUSE, *by_program.values()], archives.busybox(), pause)


OLD = Kubernetes("1.33.4", "etcd-3.5")
NEW = Kubernetes("1.34.3", "etcd-3.6")


def image_names() -> list[str]:
    """The names of the image for etcd's place: the one for Compose, and the one for kubeadm."""
    lines = [it.split() for it in command(ROOT / ".ci/image-names").splitlines()]
    return [f"{REGISTRY}/{name}" for target, name in lines if target == "etcd"]


@functools.cache
def shared(programs: Programs) -> dict[str, Path]:
    """What the nodes can read, by its directory there."""
    command(ROOT / ".ci/need", "busybox")
    images = programs.work / "images"
    directories = {"/opt/images": images, "/opt/packages": programs.packages, "/opt/crictl": tools.built("crictl")}
    directories["/opt/etcd"] = tools.built("etcd")
    for release in (OLD, NEW):
        (images / release.version).mkdir(parents=True)
        release.write_images(images / release.version)
        directories |= {f"/opt/{release.version}": release.programs, f"/opt/{release.etcd}": tools.built(release.etcd)}
    own = {"ETCD_TOOLS": str(tools.built("etcd")), "ARCHIVES": str(images)}
    command(
        ROOT / "tests/framework/images/build", programs.directory, variables=os.environ | own, timeout=BUILD_SECONDS
    )
    return directories
