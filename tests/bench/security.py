"""What TLS, tokens, permissions and logins cost, and what a flood of wrong passwords takes.

All servers have the same certificate and the same users, and their default tokens and bcrypt cost.
"""

import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Protocol

import report
import servers
from servers import Server, fill, say

Run = dict[str, Any]

PASSWORD = "bench-password"
MANY_PERMISSIONS = 1_000
PERMISSIONS_BY_USER = {"root": 0, "app": 1, "many": MANY_PERMISSIONS}

BUSY = "--connections 10 --in-flight 100"
LOGINS = f"login --connections 4 --in-flight 4 --user app --password {PASSWORD}"
FLOOD_IN_FLIGHT = 32
FLOODS = {"for an existing user": "--user app", "for ever-new names": ""}
# A flood begins this long before the puts, and ends this long after them.
FLOOD_MARGIN_S = 0.5
RUN_MAX_S = 2.0

TOKEN_OPS_MIN = 1.8
LOGIN_OPS_MIN = 10
PERMISSIONS_CPU_MAX = 1.1
FLOODED_SHARE_MIN = 0.8


class Size(Protocol):
    rounds: int
    seconds: float
    keys: int


def measure_security(size: Size, programs: dict[str, Path], directory: Path) -> None:
    place = directory / "security"
    certificates = make_certificates(place / "certificates")
    with_auth = started(size, programs, place / "auth", certificates)
    for server in with_auth:
        turn_on_auth(size, server)
    serving = {server.name: server.program for server in with_auth}
    without_auth = started(size, serving, place / "no-auth", certificates)
    # First, while the two servers of a pair have the same data.
    measure_permissions(size, list(zip(without_auth, with_auth, strict=True)))
    for server in without_auth:
        server.stop()
    measure_tokens(size, with_auth)
    measure_floods(size, with_auth)
    # Last, because it leaves thousands of tokens behind.
    measure_logins(size, with_auth)
    for server in with_auth:
        server.stop()


def make_certificates(directory: Path) -> Path:
    """Writes ca.crt, and server.crt and server.key for 127.0.0.1. A member may also present them to other members."""
    directory.mkdir(parents=True)
    (directory / "server.ext").write_text("subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n")
    key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    authority = "-CA ca.crt -CAkey ca.key -CAcreateserial"
    for command in (
        f"req -x509 {key} -keyout ca.key -out ca.crt -days 2 -subj /CN=ca",
        f"req {key} -keyout server.key -out server.csr -subj /CN=server",
        f"x509 -req -in server.csr {authority} -days 2 -extfile server.ext -out server.crt",
    ):
        try:
            subprocess.run(["openssl", *command.split()], cwd=directory, capture_output=True, check=True, timeout=60)
        except FileNotFoundError:
            raise servers.Failed("security needs the program openssl: install it") from None
        except subprocess.CalledProcessError as failure:
            raise servers.Failed(f"openssl {command}: {failure.stderr.decode()}") from None
    return directory


def started(size: Size, programs: dict[str, Path], directory: Path, certificates: Path) -> list[Server]:
    """A server with TLS and keys for each program."""
    directory.mkdir()
    serving = []
    for name, program in programs.items():
        server = Server(name, directory, program, certificates=certificates)
        server.load(fill(size.keys))
        serving.append(server)
    return serving


def turn_on_auth(size: Size, server: Server) -> None:
    for user, permissions in PERMISSIONS_BY_USER.items():
        server.load(f"add-user --user {user} --password {PASSWORD} --permissions {permissions} --keys {size.keys}")
    server.load("enable-auth")


def token(server: Server, user: str) -> str:
    """The option with a new token. An earlier one may have expired while the machine was busy."""
    return "--token " + server.load(f"token --user {user} --password {PASSWORD}")["token"]


def seconds(size: Size) -> float:
    return min(size.seconds, RUN_MAX_S)


def warmup(size: Size) -> float:
    return seconds(size) / 4


def timed(size: Size, work: str) -> str:
    return f"{work} --keys {size.keys} --seconds {seconds(size)} --warmup {warmup(size)}"


def in_turns(size: Size, all_servers: list[Server]) -> Iterator[tuple[int, Server]]:
    """The number of the round, and each server in it; every second round in reverse."""
    for number in range(size.rounds):
        for server in all_servers if number % 2 == 0 else reversed(all_servers):
            yield number, server


def with_spread(ratios: list[float]) -> str:
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def medians(figure: str, *sides: list[Run]) -> list[str]:
    return [report.number(report.median(side, figure)) for side in sides]


def errors(runs: list[Run]) -> int:
    return sum(run["errors"] for run in runs)


def verdict(name: str, target: str, holds: bool) -> str:
    return report.verdict([(target, holds)] if name == "metastore" else [])


def measure_permissions(size: Size, pairs: list[tuple[Server, Server]]) -> None:
    say(f"a user with {MANY_PERMISSIONS:,} permissions")
    print(f"\nA user with {MANY_PERMISSIONS:,} disjoint permissions against no auth, both over TLS and at once:")
    report.head("work", "server", "CPU µs/op without auth", "with", "CPU ratio", "errors", "target")
    for work in ("get", "put"):
        runs: dict[str, list[list[Run]]] = {server.name: [] for _, server in pairs}
        for number in range(size.rounds):
            for pair in pairs if number % 2 == 0 else reversed(pairs):
                runs[pair[0].name].append(at_once(timed(size, f"{work} {BUSY}"), *pair))
        for name, rounds in runs.items():
            without, with_auth = (list(side) for side in zip(*rounds, strict=True))
            ratios = [more["cpu_us_per_op"] / less["cpu_us_per_op"] for less, more in rounds]
            holds = statistics.median(ratios) <= PERMISSIONS_CPU_MAX
            report.row(
                f"{work}, 100",
                name,
                *medians("cpu_us_per_op", without, with_auth),
                with_spread(ratios),
                errors(without + with_auth),
                verdict(name, f"CPU ≤ {PERMISSIONS_CPU_MAX}", holds),
            )


def at_once(work: str, without_auth: Server, with_auth: Server) -> list[Run]:
    """What disturbs the machine disturbs both. Runs in turns differ by more than the target allows."""
    as_user = f"{work} {token(with_auth, 'many')}"
    servers.settle()
    loads = [without_auth.start_load(work), with_auth.start_load(as_user)]
    return [servers.reported(load) for load in loads]


def measure_tokens(size: Size, all_servers: list[Server]) -> None:
    say("gets and puts with a token")
    print("\nOver TLS, with the token of a user that has one permission:")
    report.head(*report.WORK_HEAD)
    generator_us = []
    for work in ("get", "put"):
        runs: dict[str, list[Run]] = {server.name: [] for server in all_servers}
        for _, server in in_turns(size, all_servers):
            runs[server.name].append(server.measure(timed(size, f"{work} {BUSY} {token(server, 'app')}")))
        report.work_rows(f"{work}, 100", runs, (TOKEN_OPS_MIN, None))
        generator_us += [run["load_cpu_s"] * 1e6 / max(run["ops"], 1) for run in runs["metastore"]]
    print(f"\nThe load generator took {statistics.median(generator_us):.0f} µs of CPU for each call to metastore.")


def measure_floods(size: Size, all_servers: list[Server]) -> None:
    say("puts beside wrong passwords")
    alone: dict[str, list[Run]] = {server.name: [] for server in all_servers}
    flooded: dict[tuple[str, str], list[Run]] = {(kind, name): [] for kind in FLOODS for name in alone}
    for number, server in in_turns(size, all_servers):
        puts = timed(size, f"put {BUSY} {token(server, 'app')}")
        alone[server.name].append(server.measure(puts))
        for place, (kind, names) in enumerate(FLOODS.items()):
            # Each flood has an address of its own, so that no server has slowed it down in advance.
            flood = f"{names} --source 127.2.{place}.{number + 1} --seed {number + 1}"
            flooded[kind, server.name].append(beside_flood(size, server, puts, flood))
    print(
        f"\nPuts of 100 in flight, alone and beside a flood of {FLOOD_IN_FLIGHT} logins in flight from another address:"
    )
    figures = ("puts/s alone", "beside", "share", "p99 µs alone", "beside", "refusals/s", "errors")
    report.head("wrong passwords", "server", *figures, "target")
    for (kind, name), beside in flooded.items():
        shares = [less["ops_per_s"] / more["ops_per_s"] for more, less in zip(alone[name], beside, strict=True)]
        report.row(
            kind,
            name,
            *medians("ops_per_s", alone[name], beside),
            with_spread(shares),
            *medians("p99_us", alone[name], beside),
            *medians("refusals_per_s", beside),
            errors(alone[name] + beside),
            verdict(name, f"share ≥ {FLOODED_SHARE_MIN}", statistics.median(shares) >= FLOODED_SHARE_MIN),
        )


def beside_flood(size: Size, server: Server, puts: str, flood: str) -> Run:
    lasts_s = warmup(size) + seconds(size) + 2 * FLOOD_MARGIN_S

    def once() -> Run:
        guesser = server.start_load(f"flood --connections 8 --in-flight {FLOOD_IN_FLIGHT} --seconds {lasts_s} {flood}")
        time.sleep(FLOOD_MARGIN_S)
        written = server.load(puts)
        refused = servers.reported(guesser)
        return written | {"refusals_per_s": refused["ops"] / refused["seconds"]}

    return server.measure(once)


def measure_logins(size: Size, all_servers: list[Server]) -> None:
    say("logins")
    runs: dict[str, list[Run]] = {server.name: [] for server in all_servers}
    for _, server in in_turns(size, all_servers):
        runs[server.name].append(server.measure(timed(size, LOGINS)))
    print("\nOne user logs in again and again, on open connections:")
    report.head(*report.WORK_HEAD)
    report.work_rows("login, 4", runs, (LOGIN_OPS_MIN, None))
