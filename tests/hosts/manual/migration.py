"""An operator who runs the steps of metastore-migrate, for any route."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from hosts.machine.host import Host, Outcome

PROGRAM = "metastore-migrate"
EXPORT = "/var/lib/metastore.db"
RECORD = "/var/lib/metastore-migrate.json"
COMPLETE = "The migration is complete"
MESSAGES_MAX = 60
NEXT = re.compile(r"^Next, on (.+?): (.+)$", re.MULTILINE)


def _in_stage(*stages: str) -> str:
    return " || ".join(f"[[ $(<{RECORD}) == *'\"{it}\"'* ]]" for it in stages)


# When each step is halfway, as a condition of bash.
HALFWAY = {
    "prepare": "compgen -G '/var/lib/etcd/*.scratch' || compgen -G '/var/lib/etcd/*/*.scratch' "
    "|| compgen -G '/var/lib/metastore/*.scratch'",
    "stop": _in_stage("stopping"),
    "convert": "compgen -G /var/lib/etcd/restoring || compgen -G '/var/lib/etcd/*/restoring' "
    "|| compgen -G /var/lib/metastore/restoring",
    "export": f"[[ -e {EXPORT}.part ]]",
    "undo": _in_stage("undoing", "idle"),
    "start": _in_stage("switching", "started"),
}


@dataclass(frozen=True)
class Move:
    """The blocks of one direction, as the manual has them."""

    prepare: str
    stop: str
    convert: str
    start: str


@dataclass(frozen=True)
class Operator:
    hosts: Sequence[Host]
    # Prints what a refused step must leave as it is.
    state: str
    # Lines that the operator has entered into each shell.
    shell: str = ""
    reboot: Callable[[Host], None] = Host.reboot

    def in_order(self) -> tuple[list[Host], Host, list[Host]]:
        """The hosts that stop before the converter, the converter, and the others."""
        ordered = sorted(self.hosts, key=lambda it: it.name)
        spare = (len(ordered) - 1) // 2
        return ordered[:spare], ordered[spare], ordered[spare + 1 :]

    def attempt(self, host: Host, block: str) -> Outcome:
        return host.paste(self.shell + block)

    def run(self, block: str, *hosts: Host) -> str:
        """On all hosts, unless some are given."""
        return "".join(it.follow(self.shell + block) for it in hosts or self.hosts)

    def is_refused(self, host: Host, block: str, reason: str) -> str:
        before = set(host.attempt(self.state).output.splitlines())
        done = self.attempt(host, block)
        assert done.status == 1 and reason in done.errors, f"on {host.name}, {block.strip()}: {done}"
        changes = before ^ set(host.attempt(self.state).output.splitlines())
        assert not changes, f"on {host.name}, {block.strip()} changes {changes}"
        return done.errors

    def kill_halfway(self, host: Host, block: str) -> None:
        verb = next(it for it in HALFWAY if it in block.split())
        watching = f"until {HALFWAY[verb]} || ! kill -0 $!; do :; done >/dev/null 2>&1"
        done = self.attempt(host, f"setsid {block.strip()} &\n{watching}\nkill -KILL -- -$!; wait $!")
        assert done.status == 137, f"on {host.name}, {block.strip()} was not killed: {done}"
        # The programs that it has started hold its lock until they are gone.
        host.run("flock /run/metastore-migrate.lock true")

    def send_export(self) -> None:
        first, converter, last = self.in_order()
        for host in [*first, *last]:
            converter.send(EXPORT, host)

    def move(self, blocks: Move, stop_clients: Callable[[], object] = lambda: None) -> str:
        """Follows the manual, and returns the output of the first step."""
        first, converter, last = self.in_order()
        prepared = self.run(blocks.prepare)
        order = ", ".join(it.name for it in [*first, converter, *last])
        assert f"in this order: {order}. The data of {converter.name} is" in prepared, prepared
        stop_clients()
        self.run(blocks.stop, *first, converter, *last)
        self.run(blocks.convert, converter)
        if "export" in blocks.convert:
            self.send_export()
        started = self.run(blocks.start, converter, *first, *last)
        assert "Verified " in started, started
        return prepared

    def follow_messages(self, host: Host) -> None:
        """Begins with the status, and then does only what the last message says, until the migration is complete."""
        messages = [self.run(f"{PROGRAM} status", host)]
        while COMPLETE not in messages[-1]:
            assert len(messages) < MESSAGES_MAX and NEXT.search(messages[-1]), "\n".join(messages)
            host = self._follow_message(host, messages)

    def _follow_message(self, here: Host, messages: list[str]) -> Host:
        """Adds the new messages, and returns the host of the last one. A refusal ends it."""
        by_name = {it.name: it for it in self.hosts}
        for where, task in NEXT.findall(messages[-1]):
            named = {"this host": [here], "every host": self.hosts}.get(where)
            for host in named or [by_name[it] for it in where.split(", ")]:
                if copy := re.fullmatch(r"copy (\S+) from (\S+)", task):
                    by_name[copy[2]].send(copy[1], host)
                    continue
                done = self.attempt(host, task)
                messages.append(f"--- {host.name}: {task}\n{done.output}{done.errors}")
                if done.status:
                    return host
        return host

    def move_with_mistakes(self, blocks: Move, write: Callable[[Host], object]) -> None:
        """On three hosts, each step is run too early, on the wrong host, twice, and is killed halfway."""
        [first], converter, [last] = self.in_order()
        for block in (blocks.stop, blocks.convert, blocks.start):
            self.is_refused(converter, block, "not prepared")
        self.kill_halfway(converter, blocks.prepare)
        self.is_refused(converter, blocks.stop, "not prepared")
        self.run(blocks.prepare)
        self.run(blocks.prepare, converter)
        self.is_refused(converter, blocks.convert, "must first stop on this host")
        self.is_refused(first, blocks.start, "must first stop on this host")
        self._stop_api_servers(blocks)
        for host in (converter, last):
            self.is_refused(host, blocks.stop, f"must first stop on {first.name}")

        # The habit from an upgrade: one host at a time, while the others serve.
        self.kill_halfway(first, blocks.stop)
        self.run(blocks.stop, first, first)
        self.is_refused(first, blocks.convert, f"only {converter.name}")
        self.is_refused(first, blocks.start, "still runs on")
        self.is_refused(last, blocks.stop, f"must first stop on {converter.name}")
        assert "nothing to do" in self.run(blocks.prepare, first, last)
        write(last)
        self.kill_halfway(converter, blocks.stop)
        self.run(blocks.stop, converter, converter)
        self.is_refused(converter, blocks.convert, f"still runs on {last.name}")
        self.run(blocks.stop, last)

        self.is_refused(last, blocks.convert, f"only {converter.name}")
        self.is_refused(converter, blocks.start, "not ready")
        self.kill_halfway(converter, blocks.convert)
        self.is_refused(converter, blocks.start, "not ready")
        self.reboot(converter)
        self.run(blocks.convert, converter, converter)
        self.is_refused(last, blocks.start, f"must first start on {converter.name}")
        self.kill_halfway(converter, blocks.start)
        self.follow_messages(last)
        self.run(blocks.start, first)
        for block in (blocks.prepare, blocks.stop, blocks.convert):
            assert "nothing to do" in self.run(block, converter)

    def _stop_api_servers(self, blocks: Move) -> None:
        first = self.hosts[0]
        if first.attempt("test -d /etc/kubernetes").status:
            return
        for host in self.hosts:
            self.is_refused(first, blocks.stop, "the API server still runs on")
            self.run(f"{PROGRAM} kubeadm stop-api-server", host, host)

    def undo_with_mistakes(self, stop: str, start: str) -> None:
        """After metastore has served on three hosts."""
        first, *others = self.hosts
        self.is_refused(first, start, "metastore runs on this host")
        self.run(stop, first, first)
        self.is_refused(first, f"{start.strip()} --discard-writes", "metastore still runs on")
        self.run(stop, *others)
        self.is_refused(first, start, "undo start --discard-writes")
        self.kill_halfway(first, f"{start.strip()} --discard-writes")
        self.run(start, first)
        self.run(f"{start.strip()} --discard-writes")
