"""Runs check.mjs and foreign.mjs, which contain the checks. `--pictures=DIR` also saves pictures of the page."""

import shutil
from pathlib import Path

import pytest

from e2e.page.node import require_node, run_node


@pytest.fixture
def chromium():
    require_node()
    for name in ("chromium", "chromium-browser", "google-chrome"):
        if found := shutil.which(name):
            return found
    pytest.skip("the test requires Chromium; run `.ci/need chromium`")


@pytest.mark.gate
def test_page(chromium, core_binary, sidecar_binary, pytestconfig):
    pictures = pytestconfig.getoption("--pictures")
    arguments = [chromium, core_binary, sidecar_binary, *([pictures.absolute()] if pictures else [])]
    run_node(Path(__file__).with_name("check.mjs"), *arguments, seconds=180)


@pytest.mark.gate
def test_a_foreign_page_is_refused(chromium, core_binary, sidecar_binary):
    run_node(Path(__file__).with_name("foreign.mjs"), chromium, core_binary, sidecar_binary, seconds=180)
