"""Runs the commands of cluster.txt, or `etcdctl check perf`, against three members."""

import dataclasses
import json
import re
import time

from clients.etcdctl import script
from clients.etcdctl.normalise import in_order_of_names
from clients.etcdctl.servers import READY_S

PERF_S = 120
# `check perf` judges the machine, too: neither its figures nor its verdicts count.
_PERF = [
    (re.compile(r"PASS: Throughput is \d+ writes/s|FAIL: Throughput too low: \d+ writes/s"), "<throughput>"),
    (re.compile(r"PASS: Slowest request took [\d.]+s|Slowest request took too long: [\d.]+s"), "<slowest request>"),
    (re.compile(r"PASS: Stddev is [\d.]+s|Stddev too high: [\d.]+s"), "<deviation>"),
    (re.compile(r"^(?:PASS|FAIL)$", re.MULTILINE), "<verdict>"),
]


class Runner(script.Runner):
    def __init__(self, etcdctl, server, output):
        super().__init__(etcdctl, server, output)
        self._lead()

    def _one(self, command):
        if command.verb == "launch":
            return self.server.start_spare()
        if command.verb == "kill":
            return self.server.kill(command.name, self.words[command.name])
        if command.verb == "perf":
            return self._perf(command)
        deadline = time.monotonic() + script.COMMAND_S
        while True:
            record = super()._one(command)
            is_done = record.code == 0 and command.name in record.stdout
            if command.verb != "until" or is_done or time.monotonic() > deadline:
                return record
            time.sleep(0.1)

    def _perf(self, command):
        _, stdout, _ = script.call([*self.base, *command.text.split()], b"", PERF_S)
        record = super()._record(command, 0, stdout, b"")
        for pattern, kind in _PERF:
            record.stdout = pattern.sub(kind, record.stdout)
        return record

    def _record(self, command, *printed):
        if command.text.startswith("member add"):
            self.names |= self._members()
        record = super()._record(command, *printed)
        out, err = (in_order_of_names(text, record.names) for text in (record.stdout, record.stderr))
        return dataclasses.replace(record, stdout=out, stderr=err)

    def _identity(self):
        return self._named(self._header("member", "list")["cluster_id"], "cluster") | self._members()

    def _members(self):
        """The names of all members' ids and URLs. The script can use them, too."""
        names = {}
        servers = {it.peer_url: it for it in (*self.server.members, self.server.spare)}
        for url, server in servers.items():
            self.words |= {f"{server.name}_client": server.endpoint, f"{server.name}_peer": url}
            names |= {server.endpoint: f"<{server.name} client>", url: f"<{server.name} peer>"}
            # The client's log has addresses without a scheme.
            names[server.endpoint.removeprefix("http://")] = f"<{server.name} address>"
        for member in self._json("member", "list")["members"]:
            if server := servers.get(member["peerURLs"][0]):
                self.words[server.name] = f"{member['ID']:x}"
                names |= self._named(member["ID"], server.name)
        return names

    def _lead(self):
        """Has m0 lead, so that both servers print the same of it."""
        everywhere = [*self.base, *(f"--endpoints={it.endpoint}" for it in self.server.members[1:])]
        deadline = time.monotonic() + READY_S
        while time.monotonic() < deadline:
            status = json.loads(self._quiet("-w", "json", "endpoint", "status"))[0]["Status"]
            if status["leader"] == status["header"]["member_id"]:
                return
            # It fails while there is no leader.
            script.call([*everywhere, "move-leader", self.words["m0"]], b"")
        raise AssertionError(f"{self.server.label}: the first member does not lead\n{self.server.log_tail()}")
