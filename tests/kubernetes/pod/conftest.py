"""The release that each test gets, the check that follows each test, and the table of waits."""

import re

import pytest
from framework.plugin import name_of

from kubernetes.pod.harness.namespace import Namespace
from kubernetes.pod.harness.release import STRICT, Release
from kubernetes.pod.harness.table import row, table

LOG_TAIL_LINES = 25


def pytest_itemcollected(item):
    if "at" in item.fixturenames:
        item.add_marker("node")


@pytest.fixture
def variant():
    """`variants` overrides it."""
    return "default"


@pytest.fixture
def at(request, variant):
    """A release that is not installed yet, in a Kubernetes namespace of its own."""
    name = name_of(request.node)
    namespace = Namespace(re.sub("[_@]", "-", name))
    request.addfinalizer(namespace.remove)
    release = Release(namespace, "metastore" if variant == "metastore" else "store", variant == "rendered")
    if variant == "strict":
        release.values = release.values | STRICT
    yield release
    for it in [release, *release.others]:
        if it.load:
            it.load.stop()
    if logs := request.config.getoption("--logs"):
        logs.mkdir(parents=True, exist_ok=True)
        (logs / f"{name}.log").write_text(namespace.report())


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    """The fixture cannot check the writes: it does not know whether the test has failed."""
    if not (at := pyfuncitem.funcargs.get("at")):
        return (yield)
    try:
        result = yield
        for it in [at, *at.others]:
            if it.load:
                print(f"{it.name}: {it.verify()} writes were acknowledged, and none is lost")
        return result
    except Exception:
        print(at.namespace.report(LOG_TAIL_LINES))
        raise
    finally:
        for step in at.namespace.steps:
            line = row(name_of(pyfuncitem), step)
            pyfuncitem.user_properties.append(("step", line))
            print(line, dict(step.errors) or "")


def pytest_terminal_summary(terminalreporter):
    reports = [it for outcome in ("passed", "failed") for it in terminalreporter.getreports(outcome)]
    reports.sort(key=lambda it: it.nodeid)
    if rows := [text for it in reports for name, text in getattr(it, "user_properties", []) if name == "step"]:
        terminalreporter.section("waits")
        terminalreporter.line(table(rows))
