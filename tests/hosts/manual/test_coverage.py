"""Finds the shell blocks for hosts that no scenario runs, and those that are programs. It requires no root."""

import os
import re
from pathlib import Path

import pytest
from framework.pages import Page

from hosts.manual import steps
from hosts.manual.steps import BACK, BACKUP, COMPOSE, DEBIAN, HOSTS, INSTALL, MIGRATE, NO_OUTAGE, OWN, REPLACE, Step

pytestmark = pytest.mark.skipif(bool(os.environ.get("PAGES")), reason="PAGES names another manual than ours")

SHELLS = ("sh", "bash", "shell", "console", "")
FOR_SYSTEMD = (INSTALL, HOSTS, MIGRATE, OWN, REPLACE, NO_OUTAGE, BACK, DEBIAN)
LINES_MAX = 5
FUNCTION = re.compile(r"\w\(\) *[{(]|^ *function ", re.MULTILINE)
KUBERNETES = "it requires Kubernetes"
# By page, heading and number.
LEFT_OUT = {
    (INSTALL, "Install with cargo", 0): "it compiles; `make test-builds` runs it",
    (INSTALL, "Publish a release", 0): "it publishes",
    (BACKUP, "With the chart", 0): KUBERNETES,
    (BACKUP, "Encrypt", 0): KUBERNETES,
    (BACKUP, "Verify backups", 1): KUBERNETES,
}


def test_no_block_for_hosts_is_a_program():
    """Decisions belong in metastore-migrate, where tests reach them, and not in the manual."""
    problems = [
        f'docs/{page}: a block of "{it.heading}" defines a function, or has more than {LINES_MAX} lines'
        for page in (*FOR_SYSTEMD, "deploy/kubeadm.md")
        for it in Page(page).all_blocks()
        if it.text.count("\n") > LINES_MAX or FUNCTION.search(it.text)
    ]
    assert not problems, "\n".join(problems)


def test_a_scenario_runs_every_block_for_hosts():
    here = Path(__file__).parent
    files = [here / "procedures.py", here / "moves.py", *here.parent.glob("scenarios/test_*.py")]
    users = "".join(it.read_text() for it in files)
    used = [getattr(steps, it) for it in set(re.findall(r"\bsteps\.([A-Z_]+)\b", users))]
    used = [step for it in used for step in (it if isinstance(it, list) else [it]) if isinstance(step, Step)]
    known = {(it.page, it.heading, it.number) for it in used if it.language == "sh"}
    known |= set(LEFT_OUT)
    found = set()
    for page in (*FOR_SYSTEMD, COMPOSE, BACKUP):
        headings = [it.heading for it in Page(page).all_blocks() if it.language in SHELLS]
        found |= {(page, heading, headings[:at].count(heading)) for at, heading in enumerate(headings)}
    problems = [
        f'docs/{page}: block {number + 1} of "{heading}" {problem}'
        for blocks, problem in (
            (found - known, "is run by no scenario; add it to tests/hosts/manual/steps.py, or to LEFT_OUT"),
            (known - found, "is gone, but tests/hosts/manual names it"),
        )
        for page, heading, number in sorted(blocks)
    ]
    assert not problems, "\n".join(problems)
