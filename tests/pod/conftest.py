"""METASTORE_REQUIRE_ALL turns a skipped test into a failure. --sample thins out the largest matrices."""

import collections
import os

import pytest

from helm import KUBES

FOR_EVERY_VALUE = {
    "test_a_key_left_empty_has_its_default",
    "test_a_value_has_an_effect",
    "test_a_value_of_the_wrong_type_is_refused_by_name",
    "test_no_value_touches_what_is_immutable",
}


def pytest_addoption(parser):
    sample = "every fifth case with Helm 3, and of the tests for every value; whole renders for two versions of Kubernetes"
    parser.addoption("--sample", action="store_true", help=sample)


def pytest_collection_modifyitems(config, items):
    if not config.getoption("--sample", False):
        return
    seen, kept, dropped = collections.Counter(), [], []
    for item in items:
        case = item.callspec.params if hasattr(item, "callspec") else {}
        is_dropped = item.path.name == "test_renders.py" and case.get("kube") in KUBES[1:-1]
        if case.get("helm") == "helm3" or item.originalname in FOR_EVERY_VALUE:
            is_dropped |= seen[item.function] % 5 != 0
            seen[item.function] += 1
        (dropped if is_dropped else kept).append(item)
    config.hook.pytest_deselected(items=dropped)
    items[:] = kept


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    report = (yield).get_result()
    if report.skipped and os.environ.get("METASTORE_REQUIRE_ALL"):
        report.outcome, report.longrepr = "failed", f"METASTORE_REQUIRE_ALL: {call.excinfo.value}"
