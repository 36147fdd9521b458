"""METASTORE_REQUIRE_ALL turns a skipped test into a failure. --sample thins out the largest matrices."""

import collections
import os

import pytest

from kubernetes.chart.helm import KUBES

MANY_CASES = 20
# These notice a change of the programs, and not only one of the chart, or they render nothing new.
NEVER_SAMPLED = {
    "test_a_value_has_a_sentence",
    "test_a_value_says_its_variable_and_the_programs_default",
    "test_an_alert_says_what_to_do",
    "test_every_panel_reads_series_that_exist",
}


def pytest_addoption(parser):
    sample = "every fifth case with Helm 3, and of tests with many cases; whole renders for two versions of Kubernetes"
    parser.addoption("--sample", action="store_true", help=sample)


def pytest_collection_modifyitems(config, items):
    if not config.getoption("--sample", False):
        return
    cases = collections.Counter(item.function for item in items)
    seen, kept, dropped = collections.Counter(), [], []
    for item in items:
        case = item.callspec.params if hasattr(item, "callspec") else {}
        is_whole_render = item.path.name == "test_renders.py"
        is_dropped = is_whole_render and case.get("kube") in KUBES[1:-1]
        has_many = cases[item.function] > MANY_CASES and not is_whole_render and item.originalname not in NEVER_SAMPLED
        if case.get("helm") == "helm3" or has_many:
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
