"""Runs the Node.js programs that contain the checks. `--seconds=N` sets the duration of the load."""

from pathlib import Path

import pytest
from e2e.page.node import require_node, run_node
from framework.commands import Failed, command
from framework.machine import ROOT
from framework.tools import installed_by

HERE = Path(__file__).parent


@pytest.fixture
def tools():
    """The directory with Prometheus and the client for the load."""
    require_node()
    try:
        command(ROOT / ".ci/need", "npm", "flock")
    except Failed as failure:
        pytest.skip(str(failure))
    return installed_by("tests/kubernetes/dashboard/tools")


def test_the_rules_that_judge_the_panels():
    require_node()
    run_node("--test", "--test-reporter=dot", HERE / "rules.test.mjs", seconds=270)


def test_the_panels_under_load_and_while_members_fail(tools, core_binary, sidecar_binary, pytestconfig):
    seconds = pytestconfig.getoption("--seconds")
    run_node(HERE / "check.mjs", tools, core_binary, sidecar_binary, seconds, seconds=seconds + 270)
