"""Finds the shell blocks for hosts that no scenario runs."""

import re
from pathlib import Path

from lib.pages import Page

from hosts.manual import steps
from hosts.manual.steps import BACKUP, DEBIAN, HOSTS, INSTALL, MIGRATE, REPLACE, Step

SHELLS = ("sh", "bash", "shell", "console", "")
KUBERNETES = "it requires Kubernetes"
# By page, heading and number.
LEFT_OUT = {
    (INSTALL, "Install with cargo", 0): "it compiles; `make test-builds` runs it",
    (INSTALL, "Publish a release", 0): "it publishes",
    (BACKUP, "With the chart", 0): KUBERNETES,
    (BACKUP, "Encrypt", 0): KUBERNETES,
    (BACKUP, "Verify backups", 1): KUBERNETES,
}


def problems() -> list[str]:
    here = Path(__file__).parent
    users = "".join(it.read_text() for it in [here / "procedures.py", *here.parent.glob("scenarios/*.py")])
    used = [getattr(steps, it) for it in set(re.findall(r"\bsteps\.([A-Z_]+)\b", users))]
    known = {(it.page, it.heading, it.number) for it in used if isinstance(it, Step) and it.language == "sh"}
    known |= set(LEFT_OUT)
    found = set()
    for page in (INSTALL, HOSTS, REPLACE, MIGRATE, DEBIAN, BACKUP):
        headings = [it.heading for it in Page(page).all_blocks() if it.language in SHELLS]
        found |= {(page, heading, headings[:at].count(heading)) for at, heading in enumerate(headings)}
    return [
        f'docs/{page}: block {number + 1} of "{heading}" {problem}'
        for blocks, problem in (
            (found - known, "is run by no scenario; add it to tests/hosts/manual/steps.py, or to LEFT_OUT"),
            (known - found, "is gone, but tests/hosts/manual names it"),
        )
        for page, heading, number in sorted(blocks)
    ]
