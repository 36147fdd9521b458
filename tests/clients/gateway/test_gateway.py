"""Sends the same requests to the JSON gateways of etcd and of core, and compares statuses, headers and bodies.

A known difference is marked in its scenario with what core must answer, and with its words in the reference.
"""

import contextlib
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path

import pytest
from framework.machine import ROOT

from clients.etcdctl.servers import Server
from clients.gateway import access, mapping, routes, streams
from clients.gateway.client import Client, Seen

REFERENCE = ("docs/reference/gateway.md", "docs/concepts/compatibility.md")
SHOWN_CHARACTERS = 700

Scenario = Callable[[Client], None]


@dataclass
class Setup:
    """A fresh server, and the scenarios that run on it in this order."""

    name: str
    scenarios: tuple[Scenario, ...]
    settings: dict[str, str] = field(default_factory=dict)
    tls: bool = False


SETUPS = (
    Setup(
        "routes",
        (
            *(routes.kv, routes.transactions, routes.leases, routes.locks, routes.election),
            *(routes.maintenance, routes.downgrade, routes.snapshot, routes.members),
            routes.proclaim_without_key,
        ),
    ),
    Setup(
        "mapping",
        (
            *(mapping.paths, mapping.headers, mapping.bodies, mapping.names, mapping.nulls_and_lists),
            *(mapping.integers, mapping.byte_strings, mapping.booleans_and_enums, mapping.sizes, mapping.errors),
            mapping.long_range,
            *(streams.watch, streams.watch_options, streams.keep_alive, streams.broken_streams, streams.websocket),
            *(access.any_origin, routes.deadline),
        ),
    ),
    Setup("tls", (access.users_and_roles, access.tokens, streams.watch, streams.websocket, streams.stop), tls=True),
    Setup(
        "listed",
        (access.listed_origins, access.listed_hosts),
        {"CORS": access.ALLOWED_ORIGIN, "HOST_WHITELIST": access.ALLOWED_HOSTS},
    ),
    Setup("unlisted", (access.no_origins,), {"CORS": ""}),
    Setup("off", (access.gateway_off,), {"ENABLE_GRPC_GATEWAY": "false"}),
)


class Configured(Server):
    def __init__(self, binary: Path, setup: Setup) -> None:
        super().__init__(binary, tls=setup.tls)
        prefix = "ETCD_" if self.label == "etcd" else "METASTORE_"
        # `*` is etcd's default, and adds headers to every response. An empty value counts as not set.
        settings = {"CORS": "*"} | setup.settings
        self.variables = {prefix + name: value for name, value in settings.items() if value}

    def _command(self, listed: str, state: str) -> tuple[list[str], dict[str, str]]:
        command, environment = super()._command(listed, state)
        return command, environment | self.variables


def play(server: Server, setup: Setup) -> list[list[Seen]]:
    """What a client sees in each scenario."""
    transcripts = []
    for scenario in setup.scenarios:
        server.check_alive()
        client = Client(server)
        scenario(client)
        transcripts.append(client.seen)
    # etcd would wait for its streams.
    server.process.kill()
    return transcripts


def problem(etcd: Seen, core: Seen, reference: str, core_is_etcd: bool) -> str | None:
    if not etcd.documented:
        if "no answer" in etcd.response:
            return "etcd does not answer, so nothing is compared"
        return None if etcd.response == core.response else "the responses differ"
    if re.search(etcd.expected, etcd.response, re.DOTALL):
        return "this is marked as a difference, but etcd does the same"
    if core_is_etcd:
        return None
    if not re.search(etcd.expected, core.response, re.DOTALL):
        return f"core's response does not match {etcd.expected}"
    if etcd.documented not in reference:
        return f'"{etcd.documented}" is not in {" or ".join(REFERENCE)}'
    return None


def described(scenario: str, text: str, etcd: Seen, core: Seen) -> str:
    lines = [f"{scenario}: {core.request}", f"  {text}"]
    for name, seen in (("etcd", etcd), ("core", core)):
        lines.append(f"  {name}: " + seen.response[:SHOWN_CHARACTERS].replace("\n", "\n        "))
    return "\n".join(lines)


@pytest.mark.timeout(180, func_only=True)
def test_gateway(etcd_tools, core_binary):
    reference = " ".join(word for page in REFERENCE for word in (ROOT / page).read_text().split())
    binaries = (etcd_tools / "etcd", core_binary)
    # The servers stop before the pool waits for its threads, so that a timeout or Ctrl-C ends the scenarios.
    with ThreadPoolExecutor(len(binaries) * len(SETUPS)) as pool, contextlib.ExitStack() as servers:
        running = [
            [pool.submit(play, servers.enter_context(Configured(binary, setup)), setup) for binary in binaries]
            for setup in SETUPS
        ]
        plays = [[it.result() for it in pair] for pair in running]
    problems = []
    missing = Seen("", "nothing")
    for setup, (at_etcd, at_core) in zip(SETUPS, plays, strict=True):
        for scenario, *transcripts in zip(setup.scenarios, at_etcd, at_core, strict=True):
            for etcd, core in zip_longest(*transcripts, fillvalue=missing):
                if text := problem(etcd, core, reference, core_binary.name == "etcd"):
                    problems.append(described(f"{setup.name}/{scenario.__name__}", text, etcd, core))
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)
