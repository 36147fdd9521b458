"""Pastes the blocks of kubeadm-standby.md into a shell in which its commands are defined."""

import contextlib
from collections.abc import Iterable, Iterator

from framework.pages import Page

from hosts.machine.host import Host

PAGE = Page("deploy/kubeadm-standby.md")
# The files that a block may change, and the processes that it may stop. A running store changes its own contents.
STATE = """
find /etc/kubernetes /etc/default /etc/metastore -type f -exec sha256sum {} + 2>/dev/null | sort
stat -c '%n %F' /etc/kubernetes/* /var/lib/etcd/{member,new,left}* /var/lib/metastore.db 2>/dev/null
crictl ps --quiet --name '^(etcd|kube-apiserver)$' | sort
systemctl show --property MainPID metastore-core
"""


class Reader:
    def __init__(self) -> None:
        self.page = PAGE
        self.definitions = PAGE.block("Define the commands")

    def enter(self, host: Host, text: str) -> str:
        return host.follow(f"{self.definitions}\n{text}")

    def follow(self, heading: str, hosts: Iterable[Host]) -> None:
        for host in hosts:
            self.enter(host, self.page.block(heading))

    def is_refused(self, heading: str, host: Host, reason: str) -> None:
        """The block stops with this reason, and changes nothing."""
        before = host.attempt(STATE).output
        done = host.paste(f"{self.definitions}\n{self.page.block(heading)}")
        assert done.status and f"STOPPED: {reason}" in done.errors, f'"{heading}" on {host.name}: {done}'
        after = host.attempt(STATE).output
        assert before == after, f'"{heading}" has changed {set(before.splitlines()) ^ set(after.splitlines())}'


@contextlib.contextmanager
def missing(host: Host, program: str) -> Iterator[None]:
    path = host.run(f"type -P {program}").strip()
    host.run(f"mv {path} {path}.away")
    yield
    host.run(f"mv {path}.away {path}")
