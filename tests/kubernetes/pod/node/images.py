"""The node's images. It reaches no registry, so they are imported from archives.

Inside the node, `python -m kubernetes.pod.node.images ARCHIVES TAG…` imports those of core and of the sidecar.
"""

import hashlib
import json
import os
import re
import shutil
import sys
import tarfile
from pathlib import Path

from framework.archives import SLEEP, busybox, write
from framework.commands import command
from framework.kubelets import CTR

from kubernetes.pod.node import paths

PARTS = ("core", "sidecar")
# The registry that an image without one belongs to.
REGISTRY = "docker.io/library"
# A second tag of the same images, for upgrades.
NEXT = "next"
# It has a shell and etcdctl, and it sleeps unless it is given a command.
PAUSE = "localhost/pause:1"
CHART = paths.ROOT / "helm/metastore"
BUILD_SECONDS = 7200
KEPT_BUILDS = 6


def build(programs: Path | None, dockerfile: str = "") -> Path:
    """Returns a directory with core.tar and sidecar.tar. Without `programs`, the Dockerfile compiles them."""
    dockerfile = dockerfile or (paths.ROOT / "Dockerfile").read_text()
    files = [(programs / f"metastore-{it}").stat() for it in PARTS] if programs else []
    scripts = [(paths.ROOT / it).read_text() for it in ("tests/framework/images/build", ".ci/dist/notices")]
    key = [dockerfile, scripts, [(it.st_size, it.st_mtime_ns) for it in files]]
    archives = paths.CACHE / "archives" / hashlib.sha256(repr(key).encode()).hexdigest()[:12]
    archives.mkdir(parents=True, exist_ok=True)
    archives.touch()
    for old in sorted(archives.parent.iterdir(), key=os.path.getmtime)[:-KEPT_BUILDS]:
        shutil.rmtree(old, ignore_errors=True)
    if not programs or not (archives / "complete").exists():
        (archives / "Dockerfile").write_text(dockerfile)
        own = {"PROFILE": "quick", "ARCHIVES": str(archives), "DOCKERFILE": str(archives / "Dockerfile")}
        words = [paths.ROOT / "tests/framework/images/build", *filter(None, [programs])]
        command(*words, timeout=BUILD_SECONDS, variables=os.environ | own)
        (archives / "complete").touch()
    return archives


def extract_core(archives: Path) -> Path:
    """The program in core's image."""
    program, wanted = paths.HOME / "bin/metastore-core", "usr/local/bin/metastore-core"
    with tarfile.open(archives / "core.tar") as archive:
        for name in json.load(archive.extractfile("manifest.json"))[0]["Layers"][::-1]:
            with tarfile.open(fileobj=archive.extractfile(name)) as layer:
                if wanted in layer.getnames():
                    program.write_bytes(layer.extractfile(wanted).read())
                    program.chmod(0o755)
                    return program
    raise FileNotFoundError(f"{archives}/core.tar does not contain {wanted}")


def chart_tag() -> str:
    return re.findall(r'^appVersion: "?([^"\n]+)', (CHART / "Chart.yaml").read_text(), re.MULTILINE)[0]


def load(archives: Path, *tags: str) -> None:
    for part in PARTS:
        command(*CTR, "import", archives / f"{part}.tar")
        names = [f"{REGISTRY}/metastore-{part}:{it}" for it in tags]
        command(*CTR, "tag", "--force", f"localhost/metastore-{part}:test", *names)


def load_helpers() -> None:
    """The image of the pods' sandboxes, which also stands in for that of `helm test`."""
    test = command("helm", "template", CHART, "--set=auth.enabled=false", "--show-only=templates/tests/client.yaml")
    names = [PAUSE, *re.findall(r'image: "(.*)"', test)]
    file = paths.HOME / "helpers.tar"
    write(file, names, busybox() | {"bin/etcdctl": Path(shutil.which("etcdctl") or "etcdctl")}, SLEEP)
    command(*CTR, "import", file)
    file.unlink()


if __name__ == "__main__":
    load(Path(sys.argv[1]), *sys.argv[2:])
