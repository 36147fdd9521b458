"""Sends the same requests to the JSON gateways of etcd and of core, and compares statuses, headers and bodies.

    tests/clients/gateway/compare.py --core target/debug/metastore-core
    tests/clients/gateway/compare.py --core "$(tests/tools/build)/etcd"      the scenarios themselves, against etcd

A known difference is marked in its scenario with what core must answer, and with its words in the reference.
"""

import argparse
import re
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "etcdctl"))

import access
import mapping
import routes
import streams
from client import Client, Seen
from servers import Server

ROOT = Path(__file__).resolve().parents[3]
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
    Setup("off", (access.gateway_off,), {"ENABLE_GRPC_GATEWAY": "false"}),
)


class Configured(Server):
    def __init__(self, binary: Path, setup: Setup) -> None:
        super().__init__(binary, tls=setup.tls)
        prefix = "ETCD_" if self.label == "etcd" else "METASTORE_"
        self.variables = {prefix + name: value for name, value in setup.settings.items()}

    def _command(self, listed: str, state: str) -> tuple[list[str], dict[str, str]]:
        command, environment = super()._command(listed, state)
        return command, environment | self.variables


def play(binary: Path, setup: Setup) -> list[list[Seen]]:
    """What a client sees in each scenario."""
    transcripts = []
    with Configured(binary, setup) as server:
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


def report(scenario: str, text: str, etcd: Seen, core: Seen) -> None:
    print(f"FAIL {scenario}: {core.request}\n  {text}")
    for name, seen in (("etcd", etcd), ("core", core)):
        print(f"  {name}: " + seen.response[:SHOWN_CHARACTERS].replace("\n", "\n        "))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--core", type=Path, required=True)
    parser.add_argument("--tools", type=Path, help="the directory that tests/tools/build prints")
    parser.add_argument("--only", choices=[setup.name for setup in SETUPS])
    parser.add_argument("--show", action="store_true", help="print etcd's response to each request")
    asked = parser.parse_args()
    tools = asked.tools or Path(subprocess.check_output([ROOT / "tests/tools/build"], text=True).strip())
    reference = " ".join(word for page in REFERENCE for word in (ROOT / page).read_text().split())
    setups = [setup for setup in SETUPS if asked.only in (None, setup.name)]
    binaries = (tools / "etcd", asked.core.absolute())
    with ThreadPoolExecutor(len(binaries) * len(setups)) as pool:
        plays = [[pool.submit(play, binary, setup) for binary in binaries] for setup in setups]
    compared = known = failed = 0
    missing = Seen("", "nothing")
    for setup, (at_etcd, at_core) in zip(setups, plays, strict=True):
        for scenario, *transcripts in zip(setup.scenarios, at_etcd.result(), at_core.result(), strict=True):
            for etcd, core in zip_longest(*transcripts, fillvalue=missing):
                compared, known = compared + 1, known + bool(etcd.documented)
                if asked.show:
                    print(f"{etcd.request}\n  {etcd.response[:SHOWN_CHARACTERS]}")
                if text := problem(etcd, core, reference, asked.core.name == "etcd"):
                    failed += 1
                    report(f"{setup.name}/{scenario.__name__}", text, etcd, core)
    print(f"gateway: {compared} responses, {known} of them known differences, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
