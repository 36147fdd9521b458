"""The fixtures that all suites share."""

import os
from pathlib import Path

import pytest

from framework import tools
from framework.commands import command
from framework.machine import ROOT

COMPILE_SECONDS = 3600


def find_core() -> Path:
    """The core that METASTORE_CORE_BIN names. Without that variable, the checkout is compiled."""
    if named := os.environ.get("METASTORE_CORE_BIN"):
        return Path(named).absolute()
    return Path(command(ROOT / ".ci/programs", timeout=COMPILE_SECONDS).strip()) / "metastore-core"


@pytest.fixture(scope="session")
def core_binary() -> Path:
    return find_core()


@pytest.fixture(scope="session")
def sidecar_binary(core_binary: Path) -> Path:
    return Path(os.environ.get("METASTORE_SIDECAR_BIN") or core_binary.with_name("metastore-sidecar")).absolute()


@pytest.fixture(scope="session")
def programs(core_binary: Path) -> Path:
    """The directory with core and our other programs."""
    return core_binary.parent


@pytest.fixture(scope="session")
def etcd_tools() -> Path:
    """The directory with the real etcd, etcdctl and etcdutl."""
    return tools.built("etcd")
