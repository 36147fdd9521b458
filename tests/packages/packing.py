"""Packs programs with `make dist`, for the tests here and for the hosts."""

import functools
import os
import re
import tempfile
from pathlib import Path

import pytest
from framework.machine import ROOT

from packages.serving import run

ARCH, OTHER_ARCH = ("arm64", "amd64") if os.uname().machine == "aarch64" else ("amd64", "arm64")


def pack(programs: Path, dist: Path) -> None:
    said = run("make", "-C", ROOT, "dist", f"PROGRAMS={programs}", f"DIST={dist}", "LEVEL=1")
    assert re.search(r"need glibc 2\.\d+ or later", said), said


def already_packed() -> Path | None:
    named = os.environ.get("METASTORE_PACKAGES_DIR")
    return Path(named).resolve() if named else None


def packed(request: pytest.FixtureRequest) -> Path:
    """The directory with the .deb, the archive and their checksums.

    It is not a fixture, because pytest would run a fixture once for each folder that imports it.
    """
    if dist := already_packed():
        return dist
    return _pack_once(request.getfixturevalue("programs"), request.config)


@functools.cache
def _pack_once(programs: Path, config: pytest.Config) -> Path:
    directory = tempfile.TemporaryDirectory(prefix="packages-")
    config.add_cleanup(directory.cleanup)
    dist = Path(directory.name, "dist")
    pack(programs, dist)
    return dist


def one(directory: Path, pattern: str) -> Path:
    [path] = directory.glob(pattern)
    return path
