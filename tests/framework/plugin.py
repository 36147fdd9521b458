"""What pytest does for every suite: `--only`, SIGTERM, and skips for what this machine cannot run."""

import os
import signal
from collections.abc import Generator

import pytest

from framework.machine import Unavailable


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--only", default="", help="whole names of tests without `test_`, as in ONLY=a,b@case")


def pytest_configure() -> None:
    """SIGTERM acts as Ctrl-C does, so that the fixtures stop their processes."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def name_of(item: pytest.Item) -> str:
    """`test_install[rendered]` is `install@rendered`, and its case `default` is `install`."""
    name = item.name.removeprefix("test_").removesuffix("[default]")
    return name.replace("[", "@", 1).removesuffix("]")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """`-k` cannot serve ONLY: it also selects longer names, and it ignores a misspelt one."""
    names = config.getoption("--only").replace("-", "_").replace(",", " ").split()
    if not names:
        return
    known = {item: name_of(item).replace("-", "_") for item in items}
    if unknown := set(names) - set(known.values()):
        choices = ", ".join(sorted(set(known.values())))
        raise pytest.UsageError(f"there is no test {', '.join(sorted(unknown))}; choose from: {choices}")
    config.hook.pytest_deselected(items=[item for item in items if known[item] not in names])
    items[:] = [item for item in items if known[item] in names]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """`Unavailable` skips the test. With METASTORE_REQUIRE_ALL or CI=true, every skip is a failure."""
    if call.excinfo and call.excinfo.errisinstance(Unavailable):
        try:
            pytest.skip(str(call.excinfo.value))
        except pytest.skip.Exception:
            call.excinfo = pytest.ExceptionInfo.from_current()
    report = yield
    requires_all = os.environ.get("METASTORE_REQUIRE_ALL") or os.environ.get("CI") == "true"
    if report.skipped and call.excinfo and requires_all:
        report.outcome = "failed"
        report.longrepr = f"No test may be skipped here, and this one cannot run: {call.excinfo.value}"
    return report
