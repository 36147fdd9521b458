"""What a scenario receives: the programs under test, and a network for its hosts."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from hosts.machine import roots
from hosts.machine.host import Host
from hosts.machine.network import Network

OFFERED = ("etcd-server", "etcd-client")
BUILD_SECONDS = 1800


class Programs:
    """The programs under test, and what is built from them. Each is built once for all scenarios."""

    def __init__(self, directory: Path, work: Path, packages: Callable[[], Path]) -> None:
        self.directory = directory
        self.work = work
        self._packages = packages

    @property
    def packages(self) -> Path:
        """The directory with the .deb, the archive and their checksums."""
        return self._packages()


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
