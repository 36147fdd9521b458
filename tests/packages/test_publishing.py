"""The names under which a release publishes its images, with a stand-in for buildah that records its arguments."""

import os
import re

from framework.machine import ROOT

from packages.packing import ARCH
from packages.serving import VERSION, run

REGISTRY = "registry.example.org/team"
BUILDAH = '#!/bin/sh\necho "$*" >>"$0.log"\n'
# What kubeadm requires of a tag: a semantic version, here with a pre-release part.
IDENTIFIER = r"(0|[1-9]\d*|\d*[A-Za-z-][\w-]*)"
FOR_KUBEADM = re.compile(rf"etcd:3\.\d+\.\d+-metastore(\.{IDENTIFIER})+")


def test_a_release_builds_and_pushes_each_name(work):
    (work / "buildah").write_text(BUILDAH)
    (work / "buildah").chmod(0o755)
    variables = {"PATH": f"{work}:{os.environ['PATH']}", "REGISTRY": REGISTRY, "ARCH": ARCH}
    for step in ("images", "index"):
        run(ROOT / ".ci/release", step, environment=variables)
    calls = (work / "buildah.log").read_text()

    built = {name: target for target, name in re.findall(rf"--target (\S+) .* --tag {REGISTRY}/(\S+)-{ARCH} ", calls)}
    (for_kubeadm,) = filter(FOR_KUBEADM.fullmatch, built)
    assert built == {
        f"metastore-core:{VERSION}": "core",
        f"metastore-sidecar:{VERSION}": "sidecar",
        f"metastore-core:{VERSION}-etcd": "etcd",
        for_kubeadm: "etcd",
    }, built
    assert re.findall(rf"^push .*docker://{REGISTRY}/(\S+)-{ARCH}$", calls, re.MULTILINE) == list(built), calls
    assert re.findall(rf"^manifest push .*docker://{REGISTRY}/(\S+)$", calls, re.MULTILINE) == list(built), calls
    assert for_kubeadm in (ROOT / "docs/deploy/install.md").read_text(), f"install.md does not name {for_kubeadm}"
