"""Unpacks the node's programs into the cache. They are not installed, because containerd's package starts a service."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from framework.commands import Failed, command
from framework.machine import Unavailable

from kubernetes.pod.node.paths import CACHE, ROOT

KUBERNETES = "1.34.3"
CONDA = [f"kubernetes-server={KUBERNETES}", f"kubernetes-node={KUBERNETES}", "coredns=1.8.4"]
DEBIAN = ["containerd", "runc", "containernetworking-plugins"]
ON_THE_HOST = ["busybox", "ip", "losetup", "mkfs.ext4", "nft", "nsenter", "openssl", "setpriv", "unshare"]

DIRECTORY = CACHE / f"packages-{hashlib.sha256(' '.join(CONDA + DEBIAN).encode()).hexdigest()[:12]}"
CNI_PLUGINS = DIRECTORY / "debian/usr/lib/cni"
FETCH_SECONDS = 1200


def fetch() -> str:
    """Returns the PATH of the node: its programs, Helm, kubectl, etcdctl, and then those of the host."""
    for tool in ("apt-get", "micromamba", "go"):
        if not shutil.which(tool):
            raise Unavailable(f"the node requires {tool}")
    if subprocess.run([ROOT / ".ci/need", *ON_THE_HOST]).returncode:
        raise Unavailable("the node requires the programs that .ci/need has named")
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "packages.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (DIRECTORY / "complete").exists():
            _unpack()
    clients = [command(ROOT / it, timeout=FETCH_SECONDS).strip() for it in ("tests/tools/helm", "tests/tools/build")]
    own = [DIRECTORY / it for it in ("conda/bin", "debian/usr/bin", "debian/usr/sbin")]
    return ":".join([*map(str, own), *clients, os.environ["PATH"], "/usr/sbin", "/sbin"])


def _unpack() -> None:
    print(f"node: fetching {' '.join(CONDA + DEBIAN)}", file=sys.stderr, flush=True)
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    archives = DIRECTORY / "archives"
    archives.mkdir(parents=True)
    create = ["micromamba", "create", "--quiet", "--yes", "--no-deps", "--override-channels", "--channel=conda-forge"]
    command(*create, "--prefix", DIRECTORY / "conda", *CONDA, timeout=FETCH_SECONDS)
    try:
        _download(archives)
    except Failed:
        # The lists of packages are missing or outdated.
        command("apt-get", "update", timeout=FETCH_SECONDS)
        _download(archives)
    for archive in archives.glob("*.deb"):
        command("dpkg-deb", "--extract", archive, DIRECTORY / "debian")
    shutil.rmtree(archives)
    (DIRECTORY / "complete").touch()


def _download(directory: Path) -> None:
    command("env", f"--chdir={directory}", "apt-get", "download", *DEBIAN, timeout=FETCH_SECONDS)
