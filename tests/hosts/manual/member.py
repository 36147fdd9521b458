"""A host with a reader who follows the manual."""

import json
import re
from collections.abc import Mapping

from framework.pages import filled
from framework.waiting import until

from hosts.machine.host import Host, Outcome
from hosts.manual.steps import Step
from hosts.stage import Stage

# What a block that stops must leave as it is. A running store changes only the files further down.
STATE = """
systemctl show --property=Id,MainPID,UnitFileState etcd metastore-core metastore-sidecar
find /var/lib /srv /usr/local/bin -maxdepth 1
find /var/lib/etcd /var/lib/etcd/default /srv/etcd /var/lib/metastore -maxdepth 1
find /etc/systemd/system /etc/metastore
md5sum /etc/default/etcd* /etc/default/metastore*
docker ps --all --format '{{.ID}} {{.State}}'
docker volume ls
find /var/lib/docker/volumes -mindepth 3 -maxdepth 3
"""


class Member:
    def __init__(self, host: Host, is_careless: bool = False) -> None:
        """A careless reader first pastes each block on a host that lacks something, and in the end pastes it twice."""
        self.host = host
        self.is_careless = is_careless
        self.scheme = "http"
        # As "Prepare the shell" says. The machine may be too busy for etcdctl's default timeouts.
        self.exports = {"ETCDCTL_COMMAND_TIMEOUT": "20s", "ETCDCTL_DIAL_TIMEOUT": "10s"}
        self._tried: set[Step] = set()

    @classmethod
    def downloaded(cls, stage: Stage, is_careless: bool = False, **options: object) -> Member:
        """A new host, with the packages in root's directory."""
        host = stage.host(shared={"/media": stage.programs.packages}, **options)
        host.run("ln -s /media/* .")
        host.put("/etc/apt/apt.conf.d/yes", 'APT::Get::Assume-Yes "true";\n')
        return cls(host, is_careless)

    def _in_shell(self, script: str) -> str:
        return "".join(f"export {name}={value}\n" for name, value in self.exports.items()) + script

    def run(self, script: str) -> str:
        return self.host.run(self._in_shell(script))

    def paste(self, step: Step, placeholders: Mapping[str, object] | None = None) -> Outcome:
        return self.host.paste(self._in_shell(filled(step.text(), placeholders or {})))

    def follow(self, step: Step, placeholders: Mapping[str, object] | None = None) -> str:
        is_careless = self.is_careless and step not in self._tried
        self._tried.add(step)
        for fault in step.stops_on if is_careless else ():
            self.host.run(fault.begin)
            try:
                self.is_refused(step, placeholders)
            except AssertionError as error:
                raise AssertionError(f"after `{fault.begin}`: {error}") from None
            self.host.run(fault.end)
        output = self.host.follow(self._in_shell(filled(step.text(), placeholders or {})))
        if is_careless:
            # It may succeed or stop. The procedure must still end with all data.
            self.paste(step, placeholders)
        return output

    def is_refused(self, step: Step, placeholders: Mapping[str, object] | None = None) -> str:
        """The block must fail, and change nothing. Returns its messages."""
        before = set(self.host.attempt(STATE).output.splitlines())
        done = self.paste(step, placeholders)
        changes = before ^ set(self.host.attempt(STATE).output.splitlines())
        assert done.status and not changes, f"on {self.host.name}, this changes {changes}:\n{step.text()}{done}"
        return done.output + done.errors

    def unit(self, name: str, field: str = "ActiveState") -> str:
        return self.run(f"systemctl show --value --property={field} {name}").strip()

    def server(self) -> str:
        """The unit and the program that listen for clients."""
        [pid] = set(re.findall(r"pid=(\d+)", self.run("ss -Hltnp 'sport = 2379'")))
        return " runs ".join(
            self.run(f"grep -om1 '[a-z-]*\\.service' /proc/{pid}/cgroup; cat /proc/{pid}/comm").split()
        )

    def status(self) -> dict:
        return json.loads(self.run("etcdctl endpoint status --write-out=json"))[0]["Status"]

    def is_leader(self) -> bool:
        status = self.status()
        return status["leader"] == status["header"]["member_id"]

    def contents(self) -> str:
        """All keys with their values and revisions."""
        found = json.loads(self.run("etcdctl get --prefix '' --write-out=json"))
        return f"{found['header']['revision']} {found.get('kvs')}"

    def hash(self) -> str:
        return hashes(self.run("etcdctl endpoint hashkv"))[0]

    def wait_until_healthy(self) -> None:
        until(lambda: self.run("etcdctl endpoint health 2>&1"), f"{self.host.name} serves")


def removal(name: str, etcdctl: str = "etcdctl") -> str:
    """The command that removes the member with this name."""
    return f"{etcdctl} member remove $({etcdctl} member list | grep ', {name},' | cut -d, -f1)"


def hashes(output: str) -> list[str]:
    """The hashes that `etcdctl endpoint hashkv` has printed."""
    return re.findall(r"^\S+:2379, (\d+)", output, re.MULTILINE)
