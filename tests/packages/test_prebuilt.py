"""The Dockerfile's `-prebuilt` targets build from a directory that contains only the program."""

import os
from pathlib import Path

import pytest
from framework.machine import ROOT

from packages.serving import run

BASE = "localhost/base:test"
PROGRAMS = {"core": "metastore-core", "sidecar": "metastore-sidecar", "etcd": "metastore-core"}


@pytest.mark.skipif(os.geteuid() != 0, reason="buildah needs root here")
@pytest.mark.parametrize("target", PROGRAMS)
def test_a_prebuilt_target_builds_from_its_program_alone(target, work):
    run(ROOT / ".ci/need", "buildah")
    buildah = ["buildah", f"--root={work}/storage", f"--runroot={work}/run", "--storage-driver=vfs"]

    # One base with the files that the Dockerfile copies stands in for both of its bases.
    base = run(*buildah, "from", "scratch").strip()
    root = Path(run(*buildah, "mount", base).strip())
    (root / "tmp").mkdir()
    (root / "usr/local/bin").mkdir(parents=True)
    for tool in ("etcdctl", "etcdutl"):
        (root / "usr/local/bin" / tool).touch()
    run(*buildah, "commit", "--rm", base, BASE)

    options = ["--isolation=chroot", "--pull-never", f"--file={ROOT}/Dockerfile"]
    options += [f"--build-arg={name}={BASE}" for name in ("BASE_IMAGE", "ETCD_IMAGE")]
    program = PROGRAMS[target]
    context = work / target
    context.mkdir()
    (context / program).write_text(target)
    run(*buildah, "build", *options, f"--target={target}-prebuilt", f"--tag=localhost/{target}", context)
    container = run(*buildah, "from", "--pull-never", f"localhost/{target}").strip()
    copied = Path(run(*buildah, "mount", container).strip()) / "usr/local/bin" / program
    assert copied.read_text() == target and os.access(copied, os.X_OK), f"{target}-prebuilt lacks {program}"
