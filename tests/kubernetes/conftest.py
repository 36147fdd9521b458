"""Runs the tests with the marker `node` inside the node of pod/node.

A process cannot move into another PID namespace. So this pytest starts the node, runs a second pytest inside it, and
shows the reports of that pytest as its own.
"""

import contextlib
import os
import pickle
import subprocess
import sys
import time
from pathlib import Path

import pytest
from framework.commands import Failed
from framework.fixtures import find_core
from framework.machine import Unavailable

from kubernetes.pod.harness import load
from kubernetes.pod.node import host, paths

MARKER = (
    "node(family='ipv4', alone=False, prepare=None): runs inside a node with addresses of this family. Tests that run "
    "`alone` follow the others, in order and in one process. `prepare` is called on the host, which has a network."
)
UNAVAILABLE = pytest.StashKey[Unavailable]()


def pytest_addoption(parser):
    group = parser.getgroup("node", "tests on the Kubernetes node")
    group.addoption("--jobs", type=int, default=3, help="how many tests run on the node at once (default: 3)")
    group.addoption("--logs", type=Path, help="a directory for the events and logs of all pods")
    group.addoption("--dockerfile", action="store_true", help="the Dockerfile compiles the programs of the images")
    group.addoption("--report-fd", type=int, help="internal: the pipe to the pytest that has started the node")


def pytest_configure(config):
    config.addinivalue_line("markers", MARKER)
    if (pipe := config.getoption("--report-fd")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Sender(config, pipe))


class Sender:
    """The plugin of the pytest inside the node."""

    def __init__(self, config, pipe):
        self.config, self.pipe = config, pipe

    def pytest_runtest_logreport(self, report):
        fields = self.config.hook.pytest_report_to_serializable(config=self.config, report=report)
        # It is the connection to a worker of pytest-xdist.
        fields.pop("node", None)
        with open(self.pipe, "wb", closefd=False) as pipe:
            pickle.dump(fields, pipe)


def wish(item, name, default=None):
    return item.get_closest_marker("node").kwargs.get(name, default)


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session):
    """pytest's own loop runs the other tests first."""
    config, families = session.config, {}
    only_lists = config.option.collectonly or config.option.setupplan
    if only_lists or paths.READY.exists() or hasattr(config, "workerinput"):
        return (yield)
    for item in session.items:
        if item.get_closest_marker("node"):
            families.setdefault(wish(item, "family", "ipv4"), []).append(item)
    session.items = [it for it in session.items if not it.get_closest_marker("node")]
    result = yield
    for family, items in families.items():
        try:
            run_on_a_node(session, family, items)
        except Unavailable as reason:
            for item in items:
                item.stash[UNAVAILABLE] = reason
                config.hook.pytest_runtest_protocol(item=item, nextitem=None)
        except (host.Broken, Failed) as error:
            pytest.exit(str(error), pytest.ExitCode.TESTS_FAILED)
        except SystemExit as ended:
            pytest.exit("a signal has ended the tests", ended.code)
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if UNAVAILABLE in item.stash:
        pytest.skip(str(item.stash[UNAVAILABLE]))
    if item.get_closest_marker("node") and not paths.READY.exists():
        pytest.fail("the workers of -n cannot share a node: use --jobs instead", pytrace=False)


def run_on_a_node(session, family, items):
    config, begun = session.config, time.monotonic()
    say = config.pluginmanager.get_plugin("terminalreporter").write_line
    # Before anything is compiled.
    host.check(family)
    say(f"Starting a node with {family}, and building its images.")
    for prepare in {wish(it, "prepare") for it in items} - {None}:
        prepare()
    programs = None if config.getoption("--dockerfile") else find_core().parent
    with host.running(f"pytest-{os.getpid()}", programs, family) as node:
        load.build(node.inside(load.PROGRAM))
        say(f"The node is ready after {time.monotonic() - begun:.0f} s.")
        run_inside(session, node, [it for it in items if not wish(it, "alone")], config.getoption("--jobs"))
        run_inside(session, node, [it for it in items if wish(it, "alone")], 1)


def run_inside(session, node, items, jobs):
    """After an exception, the pytest inside ends with the node."""
    if not items:
        return
    config, jobs, output = session.config, min(jobs, len(items)), node.state / "pytest.log"
    reader, writer = os.pipe()
    flags = [f"--config-file={config.inipath}", f"--basetemp={paths.HOME}/tmp", f"--report-fd={writer}"]
    flags += [f"--tb={config.option.tbstyle}", f"--numprocesses={jobs if jobs > 1 else 0}", "--maxschedchunk=1"]
    if logs := config.getoption("--logs"):
        flags.append(f"--logs={logs}")
    words = node.entering(sys.executable, "-m", "pytest", *flags, *(config.rootpath / it.nodeid for it in items))
    with open(output, "w") as log:
        inside = subprocess.Popen(
            words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=[writer], start_new_session=True
        )
    os.close(writer)
    unfinished = {it.nodeid for it in items}
    with open(reader, "rb") as pipe, contextlib.suppress(EOFError):
        while not session.shouldfail:
            report = config.hook.pytest_report_from_serializable(config=config, data=pickle.load(pipe))
            config.hook.pytest_runtest_logreport(report=report)
            if report.when == "teardown" or report.failed:
                unfinished.discard(report.nodeid)
        raise session.Failed(session.shouldfail)
    if inside.wait() not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) or unfinished:
        raise host.Broken(f"the tests inside the node did not end:\n{output.read_text()[-6000:]}\n{node.logs()}")
