"""What a scenario receives: the programs under test, and a network for its hosts."""

import functools
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from framework.commands import Failed, command
from framework.machine import ROOT, Unavailable

from hosts.machine import roots
from hosts.machine.host import Host
from hosts.machine.network import Network

OFFERED = ("etcd-server", "etcd-client")
BUILD_SECONDS = 1800
# The exit status of tests/tools/build and .ci/conda without Go, or without micromamba and conda.
NO_INSTALLER = 3


def installed_by(script: str, *words: str) -> Path:
    """The directory that one of these two scripts prints."""
    try:
        return Path(command(ROOT / script, *words, timeout=BUILD_SECONDS).strip())
    except Failed as error:
        if error.status == NO_INSTALLER:
            raise Unavailable("this scenario requires Go, and micromamba or conda") from error
        raise


class Programs:
    """The programs under test, and what is built from them. Each is built once for all scenarios."""

    def __init__(self, directory: Path, work: Path, packages: Path | None = None) -> None:
        self.directory = directory
        self.work = work
        self._packages = packages

    @functools.cached_property
    def packages(self) -> Path:
        """The directory with the .deb, the archive and their checksums."""
        if self._packages:
            return self._packages
        variables = {"LEVEL": "1", "PROGRAMS": str(self.directory), "DIST": str(self.work / "packages")}
        command(ROOT / ".ci/dist/build", variables=os.environ | variables, timeout=BUILD_SECONDS)
        return self.work / "packages"

    @functools.cached_property
    def etcd_tools(self) -> Path:
        """The directory with etcd, etcdctl and etcdutl of the release that the tests compare with."""
        return installed_by("tests/tools/build")


@dataclass(frozen=True)
class Stage:
    programs: Programs
    release: str
    network: Network

    def host(
        self,
        installed: Sequence[str] = (),
        offered: Sequence[str] = OFFERED,
        shared: Mapping[str, Path] | None = None,
        plain: Sequence[str] = (),
    ) -> Host:
        """Boots the next host. `roots.root` and `Network.host` describe the arguments."""
        return self.network.host(roots.root(self.release, installed, offered), shared, plain)
