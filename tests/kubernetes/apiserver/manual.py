"""Runs the shell blocks of docs/operations/undo-kubernetes.md beside a follower."""

import os
import re

from framework.commands import command
from framework.pages import Page

from kubernetes.apiserver.backed_up import BackedUp
from kubernetes.apiserver.controlled import Controlled

PAGE = Page("operations/undo-kubernetes.md")
# The page's examples of a source, in the order of its definitions of `undo`.
HISTORY, BACKUPS, SNAPSHOT = SOURCES = ("", "file:///srv/backups", "/srv/now.db")


def blocks(heading: str) -> list[str]:
    return PAGE.blocks(heading)


class Shell:
    """An operator's shell. `location` replaces the page's example of the source."""

    def __init__(self, store: BackedUp, plane: Controlled, source: str = HISTORY, location: object = "") -> None:
        self.definition = blocks("Choose a source")[SOURCES.index(source)].replace(source, str(location))
        member = store.follower()
        self.variables = member.environment | {
            "PATH": f"{member.binary.parent}:{os.environ['PATH']}",
            "HOME": str(plane.directory / "home"),
            "KUBECONFIG": str(plane.kubeconfig()),
        }

    def run(self, block: str, **variables: object) -> str:
        every = self.variables | {name: str(value) for name, value in variables.items()}
        return command("bash", "-euo", "pipefail", "-c", self.definition + block, variables=every)

    def revision(self, block: str, **variables: object) -> int:
        """The revision in the last entry that the block lists."""
        listed = self.run(block, **variables)
        found = re.findall(r"--to-revision (\d+)", listed)
        assert found, f"no delete is listed: {listed}"
        return int(found[-1])
