"""Provides Helm to the chart's tests, and marks the sample of their cases that the gate runs."""

import collections
import os
from pathlib import Path

import pytest
from framework import tools

from kubernetes.chart.helm import KUBES

MANY_CASES = 20
# These notice a change of the programs, and not only one of the chart, or they render nothing new.
NEVER_SAMPLED = {
    "test_a_value_has_a_sentence",
    "test_a_value_says_its_variable_and_the_programs_default",
    "test_an_alert_says_what_to_do",
    "test_every_panel_reads_series_that_exist",
}


@pytest.fixture(scope="package", autouse=True)
def helm_on_path():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(tools.helm()), prepend=os.pathsep)
        # Helm ends long before it needs its garbage collector, which takes a fifth of its time.
        patch.setenv("GOGC", "off")
        yield


def case_of(item):
    return item.callspec.params if hasattr(item, "callspec") else {}


def is_rare_spelling(item):
    """The gate tries most spellings of test_amounts.py only as texts, which reach the chart unchanged, with Helm 4."""
    case = case_of(item)
    if "spelling" not in case or case["spelling"] in item.module.COMMON:
        return False
    return (case["helm"], case["way"]) != ("helm4", "--set-string")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """The gate runs every fifth case with Helm 3, and every fifth of a test with many cases.

    It checks whole renders only for the oldest and the newest Kubernetes.
    """
    # pytest also passes the tests of other folders.
    ours = [item for item in items if item.path.parent == Path(__file__).parent and not is_rare_spelling(item)]
    cases = collections.Counter(item.function for item in ours)
    seen = collections.Counter()
    for item in ours:
        case = case_of(item)
        is_whole_render = item.path.name == "test_renders.py"
        is_dropped = is_whole_render and case.get("kube") in KUBES[1:-1]
        has_many = cases[item.function] > MANY_CASES and not is_whole_render and item.originalname not in NEVER_SAMPLED
        if case.get("helm") == "helm3" or has_many:
            is_dropped |= seen[item.function] % 5 != 0
            seen[item.function] += 1
        if not is_dropped:
            item.add_marker(pytest.mark.gate)
