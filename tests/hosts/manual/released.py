"""The metastore-migrate of the last release, which begins moves that this one must finish or undo."""

import pytest
from framework.last_release import PROGRAMS

from hosts.machine.host import Host
from hosts.manual.migration import PROGRAM

_BUILT = PROGRAMS / PROGRAM
REQUIRED = pytest.mark.skipif(not _BUILT.exists(), reason="the make target builds the program of the last release")


def install(host: Host) -> None:
    host.copy(_BUILT, "/opt")


def block(text: str) -> str:
    """The manual's block, with the released program."""
    return f"/opt/{text}"
