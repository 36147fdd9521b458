"""Core's images in place of etcd's, with the commands that compose files and manifests have.

Each container has only its own loopback. etcdctl runs inside it.
"""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import notices
from serving import ROOT, run, until

STORAGE_DRIVER = ROOT / "tests/framework/images/storage-driver"
CONTAINERS_CONF = """[containers]
default_ulimits = ["nofile=4096:4096", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "runc"
"""
CORE, ETCD = "localhost/metastore-core:test", "localhost/metastore-etcd:test"
URL = "http://127.0.0.1:23790"
FLAGS = ["--name", "one", "--data-dir=/store", "--listen-client-urls", URL, "--advertise-client-urls", URL]
VARIABLES = ["--env=ETCD_DATA_DIR=/store", f"--env=ETCD_LISTEN_CLIENT_URLS={URL}"]
VARIABLES += [f"--env=ETCD_ADVERTISE_CLIENT_URLS={URL}"]
DEFAULT_URL = "http://127.0.0.1:2379"


class Podman:
    """With a storage of its own."""

    def __init__(self, work: Path) -> None:
        (work / "containers.conf").write_text(CONTAINERS_CONF)
        self.environment = os.environ | {"CONTAINERS_CONF": str(work / "containers.conf")}
        driver = run(STORAGE_DRIVER, work).strip()
        self.base = ["podman", f"--root={work}/storage", f"--runroot={work}/run", f"--storage-driver={driver}"]

    def __call__(self, *words: object) -> str:
        return run(*self.base, *words, environment=self.environment)

    def attempt(self, *words: str) -> subprocess.CompletedProcess:
        return subprocess.run([*self.base, *words], env=self.environment, capture_output=True, text=True)

    @contextlib.contextmanager
    def container(self, *words: str) -> Iterator[None]:
        try:
            self("run", "--detach", "--name=store", "--network=none", "--pull=never", "--log-driver=k8s-file", *words)
            yield
        finally:
            self("rm", "--force", "--ignore", "--volumes", "--time=0", "store")


def check(programs: str, work: Path) -> None:
    run(ROOT / ".ci/need", "podman", "runc")
    tools = Path(run(ROOT / "tests/tools/build").strip())
    variables = {"ETCD_TOOLS": str(tools), "PROFILE": "quick"}
    archives = Path(
        run(ROOT / "tests/framework/images/build", *filter(None, [programs]), environment=variables).splitlines()[-1]
    )
    podman = Podman(work)
    for part in ("core", "etcd"):
        podman("load", "--quiet", "--input", archives / f"{part}.tar")
    for image in (CORE, ETCD):
        check_the_notices(podman, image)

    # What it is, the arguments of `run`, where the volume is, the data directory in it, and the URL.
    manifest = ["--entrypoint", json.dumps(["etcd", *FLAGS])]
    shapes = [
        ("command: etcd …", lambda image: [image, "etcd", *FLAGS], "/store", ".", URL),
        ("command: /usr/local/bin/etcd …", lambda image: [image, "/usr/local/bin/etcd", *FLAGS], "/store", ".", URL),
        ("a manifest's command", lambda image: [*manifest, image], "/store", ".", URL),
        ("only ETCD_ variables", lambda image: [*VARIABLES, image], "/store", ".", URL),
    ]
    bare = {CORE: ("/var/lib/metastore", "data"), ETCD: ("/var/lib/etcd", "default.etcd")}
    for image, owner in [(ETCD, 0), (CORE, 65532)]:
        # Only the image for etcd's place has etcdctl.
        mounts = [f"--volume={tools}/etcdctl:/usr/local/bin/etcdctl:ro"] if image == CORE else []
        every = [*shapes, ("no settings", lambda image: [image], *bare[image], DEFAULT_URL)]
        for number, (what, arguments, mount, data, url) in enumerate(every):
            volume = work / f"volume-{owner}-{number}"
            volume.mkdir(mode=0o700)
            os.chown(volume, owner, owner)
            with podman.container(f"--volume={volume}:{mount}", *mounts, *arguments(image)):
                check_serving(podman, url)
            assert (volume / data / "IDENTITY").exists(), f"{image}, {what}: the data is not in the volume"
            print(f"{image}, {what}: serves a put, and its data is in the volume")


def check_the_notices(podman: Podman, image: str) -> None:
    root = Path(podman("image", "mount", image).strip())
    try:
        documents = root / "usr/share/doc/metastore"
        assert (documents / "LICENSE").read_text() == (ROOT / "LICENSE").read_text()
        notices.check((documents / "THIRD-PARTY-NOTICES").read_text(), [root / "usr/local/bin/metastore-core"])
    finally:
        podman("image", "unmount", image)


def check_serving(podman: Podman, url: str) -> None:
    etcdctl = ["exec", "store", "etcdctl", f"--endpoints={url}"]

    def log() -> str:
        return podman.attempt("logs", "store").stderr

    def is_healthy() -> bool:
        assert podman("inspect", "--format={{.State.Running}}", "store").strip() == "true", log()
        return podman.attempt(*etcdctl, "endpoint", "health").returncode == 0

    until(is_healthy, log)
    assert podman(*etcdctl, "put", "greeting", "hello") == "OK\n"
    assert podman(*etcdctl, "get", "greeting") == "greeting\nhello\n"
