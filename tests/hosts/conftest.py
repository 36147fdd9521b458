"""Gives each scenario its `stage`, and adds the hosts' journals to the report of a failure."""

import pytest
from packages.packing import packed

from hosts.machine import network, roots
from hosts.stage import Programs, Stage


def pytest_addoption(parser):
    parser.addoption("--debian", choices=roots.RELEASES, default=roots.RELEASES[0], help="the release of the hosts")


@pytest.fixture(scope="session")
def programs_for_hosts(request):
    # A machine that cannot run the hosts does not compile the programs.
    network.check()
    directory = request.getfixturevalue("programs")
    with network.scratch() as work:
        yield Programs(directory, work, lambda: packed(request))


@pytest.fixture
def stage(programs_for_hosts, pytestconfig):
    # pytest only knows the option if the command line names this folder, or something in it.
    release = pytestconfig.getoption("--debian", roots.RELEASES[0])
    with network.network() as own:
        yield Stage(programs_for_hosts, release, own)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    try:
        return (yield)
    except Exception, pytest.fail.Exception:
        if stage := item.funcargs.get("stage"):
            for host in stage.network.hosts:
                item.add_report_section("call", f"journal of {host.name} ({stage.release})", host.journal())
        raise
