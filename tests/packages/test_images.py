"""Core's images in place of etcd's, with the commands that compose files and manifests have.

Each container has only its own loopback. etcdctl runs inside it. The tests require root. The Dockerfile compiles the
programs, unless `--prebuilt` selects those of METASTORE_CORE_BIN.
"""

import contextlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from framework.machine import ROOT

from packages import notices
from packages.serving import run, until

pytestmark = pytest.mark.extended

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
OWNERS = {ETCD: 0, CORE: 65532}
# The arguments of `podman run`, before and after the image.
SHAPES = {
    "command": ([], ["etcd", *FLAGS]),
    "command_with_a_path": ([], ["/usr/local/bin/etcd", *FLAGS]),
    "command_of_a_manifest": (["--entrypoint", json.dumps(["etcd", *FLAGS])], []),
    "only_variables": (VARIABLES, []),
    "no_settings": ([], []),
}
# Where an image without settings has its volume, and the data directory in that volume.
DEFAULT_DATA = {CORE: ("/var/lib/metastore", "data"), ETCD: ("/var/lib/etcd", "default.etcd")}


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


@pytest.fixture(scope="module")
def podman(request, etcd_tools):
    """Its storage contains both images."""
    run(ROOT / ".ci/need", "podman", "runc")
    programs = [request.getfixturevalue("programs")] if request.config.getoption("--prebuilt", False) else []
    variables = {"ETCD_TOOLS": str(etcd_tools), "PROFILE": "quick"}
    archives = Path(run(ROOT / "tests/framework/images/build", *programs, environment=variables).splitlines()[-1])
    # podman refuses a long path for --runroot.
    with tempfile.TemporaryDirectory(prefix="podman-") as directory:
        podman = Podman(Path(directory))
        for part in ("core", "etcd"):
            podman("load", "--quiet", "--input", archives / f"{part}.tar")
        yield podman


@pytest.fixture(params=[ETCD, CORE], ids=["etcd", "core"])
def image(request):
    return request.param


@pytest.mark.parametrize("shape", SHAPES)
def test_an_image_serves_and_keeps_its_data_in_the_volume(podman, image, shape, etcd_tools, work):
    before, after = SHAPES[shape]
    mount, data, url = (*DEFAULT_DATA[image], DEFAULT_URL) if shape == "no_settings" else ("/store", ".", URL)
    # Only the image for etcd's place has etcdctl.
    mounts = [f"--volume={etcd_tools}/etcdctl:/usr/local/bin/etcdctl:ro"] if image == CORE else []
    if (image, shape) == (CORE, "no_settings"):
        before = ["--env=METASTORE_ALLOW_UNAUTHENTICATED=true"]
    volume = work / "volume"
    volume.mkdir(mode=0o700)
    os.chown(volume, OWNERS[image], OWNERS[image])
    with podman.container(f"--volume={volume}:{mount}", *mounts, *before, image, *after):
        check_serving(podman, url)
    assert (volume / data / "IDENTITY").exists(), "the data is not in the volume"


def test_the_default_address_requires_a_password(podman, etcd_tools):
    options = ["--rm", "--network=none", "--pull=never", "--log-driver=k8s-file", "--timeout=60"]
    refused = podman.attempt("run", *options, CORE)
    assert refused.returncode == 64 and "METASTORE_ROOT_PASSWORD" in refused.stderr, refused.stderr

    mount = f"--volume={etcd_tools}/etcdctl:/usr/local/bin/etcdctl:ro"
    with podman.container(mount, "--env=METASTORE_ROOT_PASSWORD=word", CORE):
        check_serving(podman, DEFAULT_URL, "--user=root:word")
        assert "user name is empty" in podman.attempt("exec", "store", "etcdctl", "get", "greeting").stderr


def test_the_notices_of_an_image_cover_its_program(podman, image):
    root = Path(podman("image", "mount", image).strip())
    try:
        documents = root / "usr/share/doc/metastore"
        assert (documents / "LICENSE").read_text() == (ROOT / "LICENSE").read_text()
        notices.check((documents / "THIRD-PARTY-NOTICES").read_text(), [root / "usr/local/bin/metastore-core"])
    finally:
        podman("image", "unmount", image)


def check_serving(podman: Podman, url: str, *flags: str) -> None:
    etcdctl = ["exec", "store", "etcdctl", f"--endpoints={url}", *flags]

    def log() -> str:
        return podman.attempt("logs", "store").stderr

    def is_healthy() -> bool:
        assert podman("inspect", "--format={{.State.Running}}", "store").strip() == "true", log()
        return podman.attempt(*etcdctl, "endpoint", "health").returncode == 0

    until(is_healthy, log)
    assert podman(*etcdctl, "put", "greeting", "hello") == "OK\n"
    assert podman(*etcdctl, "get", "greeting") == "greeting\nhello\n"
