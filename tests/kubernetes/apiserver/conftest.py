"""The programs of the tests whose stores run as processes, and the logs of a failed test."""

import os

import pytest
from framework import tools
from framework.commands import command
from framework.machine import ROOT

from kubernetes.apiserver.running import kubernetes_programs, scratch


@pytest.fixture(scope="module")
def environment(core_binary, etcd_tools):
    """Names the programs in the variables that the stores read."""
    command(ROOT / ".ci/need", "openssl", "jq")
    kubernetes_programs()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("METASTORE_CORE_BIN", str(core_binary))
        patch.setenv("METASTORE_ETCDCTL_DIR", str(etcd_tools))
        patch.setenv("PATH", str(tools.helm()), prepend=os.pathsep)
        yield


@pytest.fixture(scope="module")
def directory():
    with scratch() as directory:
        yield directory


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    """The exception of a test does not reach its fixtures, so they cannot print their logs themselves."""
    try:
        return (yield)
    except Exception:
        for fixture in pyfuncitem.funcargs.values():
            if hasattr(fixture, "logs"):
                print(fixture.logs())
        raise
