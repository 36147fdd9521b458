"""A standby that forwards writes to etcd: the time of a forwarded put, and how long a take-over pauses writes."""

import base64
import contextlib
import http.client
import json
import os
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Protocol

import report
import servers
from cluster import MEMBERS, Cluster
from servers import Failed, bulk_fill, say
from snapshots import Step
from standby import VALUE_BYTES, WARMUP_S, Run, compare_hashes, first_copy
from usage import Figures, spread

FORWARDED_RATIO_MAX = 1.2
HOLD_MAX_MS = 1000

# No lease expires during a run, so only the client's puts create revisions.
LEASE_TTL_S = 3600
LEASE_CLIENTS = 20
CALL_LIMIT_S = 60

ALONE = "at etcd, without a standby"
SOURCE = "at etcd, which the standby follows"
PRIMARY = "at a metastore primary"
FORWARDED = "through the standby"


class Size(Protocol):
    rounds: int
    large_rounds: int
    keys: int
    takeover_leases: int

    def timed(self) -> str: ...


class Gateway:
    """A connection to the JSON gateway. The load generator neither grants leases nor writes until it is told to end."""

    def __init__(self, port: int) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=CALL_LIMIT_S)

    def close(self) -> None:
        self.connection.close()

    def call(self, path: str, **request: object) -> Any:
        try:
            self.connection.request("POST", f"/v3/{path}", json.dumps(request).encode())
            response = self.connection.getresponse()
            body = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise Failed(f"{path} has failed: {error!r}") from None
        if response.status != 200:
            raise Failed(f"{path} has failed with {response.status}: {body.decode(errors='replace')}")
        return json.loads(body)

    def put(self, key: str, lease: int = 0) -> int:
        """Returns the revision."""
        response = self.call("kv/put", key=encoded(key.encode()), value=encoded(os.urandom(VALUE_BYTES)), lease=lease)
        return int(response["header"]["revision"])

    def count(self, folder: str) -> int:
        """The number of keys that begin with `folder` and a slash."""
        return int(self.range(folder, count_only=True).get("count", 0))

    def stored_revisions(self, folder: str) -> dict[str, int]:
        """The last revision of each such key, in the member's own data."""
        rows = self.range(folder, keys_only=True, serializable=True).get("kvs", ())
        return {base64.b64decode(it["key"]).decode(): int(it["mod_revision"]) for it in rows}

    def range(self, folder: str, **options: object) -> Any:
        first, end = (encoded(f"{folder}{last}".encode()) for last in "/0")
        return self.call("kv/range", key=first, range_end=end, **options)


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def call(port: int, path: str) -> Any:
    with contextlib.closing(Gateway(port)) as gateway:
        return gateway.call(path)


def measure_takeover(size: Size, programs: dict[str, Path], directory: Path) -> None:
    if "etcd" not in programs:
        say("SKIPPED: the section takeover needs etcd's programs")
        return
    forwarding_rows(size, {members: forward(size, programs["etcd"], directory, members) for members in (1, MEMBERS)})
    runs: dict[int, list[Figures]] = {0: [], size.takeover_leases: []}
    for _ in range(size.rounds):
        for leases, own in runs.items():
            own.append(take_over(size, programs["etcd"], directory, leases))
    take_over_rows(size, runs)


@contextlib.contextmanager
def killed_at_end(cluster: Cluster) -> Iterator[Cluster]:
    try:
        yield cluster
    finally:
        for process in cluster.processes:
            servers.end(process, signal.SIGKILL)


@contextlib.contextmanager
def filled(size: Size, name: str, program: Path, place: Path, members: int) -> Iterator[Cluster]:
    place.mkdir()
    with killed_at_end(Cluster(name, place, program, members=members)) as cluster:
        servers.load(cluster.ports[0], bulk_fill(size.keys, VALUE_BYTES))
        yield cluster


@contextlib.contextmanager
def standby_of(source: Cluster, place: Path) -> Iterator[Cluster]:
    """As many members as the source. Its first URL is that of the source's leader, so that all runs are alike."""
    leader, members = source.leader(), len(source.ports)
    urls = ",".join(f"http://127.0.0.1:{port}" for port in source.ports[leader:] + source.ports[:leader])
    first_copy(urls, place / "copy")
    settings = {"METASTORE_FOLLOW": urls, "METASTORE_FOLLOW_FORWARD": "true"}
    with killed_at_end(Cluster("standby", place, members=members, settings=settings, first_data=place / "copy")) as own:
        wait_for_voters(own)
        yield own


def wait_for_voters(standby: Cluster) -> None:
    members, deadline = len(standby.ports), time.monotonic() + servers.START_LIMIT_S
    while sum(not it.get("isLearner") for it in call(standby.ports[0], "cluster/member/list")["members"]) < members:
        if time.monotonic() > deadline:
            raise Failed(f"the standby has fewer than {members} voters after {servers.START_LIMIT_S} s")
        time.sleep(0.1)


def forward(size: Size, etcd: Path, directory: Path, members: int) -> dict[str, list[Run]]:
    """All four clusters run throughout, so that their rounds can alternate."""
    say(f"takeover: sequential puts, in clusters of {members}")
    with (
        servers.place(directory / "takeover") as place,
        filled(size, "etcd", etcd, place / "alone", members) as alone,
        filled(size, "etcd", etcd, place / "source", members) as source,
        filled(size, "metastore", servers.CORE, place / "primary", members) as primary,
        standby_of(source, place) as standby,
    ):
        clusters = {ALONE: alone, SOURCE: source, PRIMARY: primary, FORWARDED: standby}
        runs: dict[str, list[Run]] = {label: [] for label in clusters}
        work = f"put --keys {size.keys} --value-bytes {VALUE_BYTES} {size.timed()}"
        for number in range(size.large_rounds):
            for label in clusters if number % 2 == 0 else reversed(clusters):
                cluster = clusters[label]
                servers.settle(3.0)
                runs[label].append(servers.load(cluster.ports[cluster.leader()], work))
        compare_hashes(standby.ports[standby.leader()], source.ports[source.leader()])
        return runs


def forwarded_ratio(runs: dict[str, list[Run]], at_etcd: str, rounds: slice) -> float:
    forwarded, there, here = (report.median(runs[label][rounds], "p50_us") for label in (FORWARDED, at_etcd, PRIMARY))
    return float(forwarded / (there + here))


def forwarding_rows(size: Size, by_members: dict[int, dict[str, list[Run]]]) -> None:
    print(
        f"\nOne sequential client at the leader puts values of {VALUE_BYTES} B, among {size.keys:,} keys; "
        f"median (lowest–highest) of {size.large_rounds} alternating rounds. "
        "A ratio divides the forwarded p50 by the sum of that row's p50 and the primary's:"
    )
    report.head("members", "put", "p50 µs", "p99 µs", "errors", "forwarded ÷ sum", "target")
    for members, runs in by_members.items():
        for label, own in runs.items():
            ratio, wanted = "", []
            if label in (ALONE, SOURCE):
                whole = forwarded_ratio(runs, label, slice(None))
                each = [forwarded_ratio(runs, label, slice(number, number + 1)) for number in range(len(own))]
                ratio = f"{whole:.2f} ({min(each):.2f}–{max(each):.2f})"
            if label == SOURCE:
                holds = whole <= FORWARDED_RATIO_MAX
                has_errors = any(run["errors"] for one in runs.values() for run in one)
                wanted = [(f"≤ {FORWARDED_RATIO_MAX}", None if holds and has_errors else holds)]
            latencies = (spread(own, figure) for figure in ("p50_us", "p99_us"))
            report.row(members, label, *latencies, sum(run["errors"] for run in own), ratio, report.verdict(wanted))


def grant(port: int, leases: int) -> None:
    """Each lease gets one key."""

    def grant_share(first: int) -> None:
        with contextlib.closing(Gateway(port)) as gateway:
            for lease in range(first + 1, leases + 1, LEASE_CLIENTS):
                gateway.call("lease/grant", ID=lease, TTL=LEASE_TTL_S)
                gateway.put(f"leased/{lease}", lease)

    with ThreadPoolExecutor(LEASE_CLIENTS) as pool:
        list(pool.map(grant_share, range(LEASE_CLIENTS)))


class Writer:
    """One sequential client that creates a key with each put, and never repeats a put."""

    def __init__(self, port: int, folder: str = "steady") -> None:
        self.port, self.folder, self.is_over = port, folder, threading.Event()
        self.keys: list[str] = []
        self.acknowledged_at: list[float] = []
        self.revisions: list[int] = []
        self.errors: list[str] = []

    def run(self) -> None:
        """The last put begins after `is_over` is set, so no wait is cut off."""
        with contextlib.closing(Gateway(self.port)) as gateway:
            is_last = False
            while not is_last:
                is_last = self.is_over.is_set()
                key = f"{self.folder}/{len(self.revisions) + len(self.errors)}"
                try:
                    self.revisions.append(gateway.put(key))
                    self.acknowledged_at.append(time.monotonic())
                    self.keys.append(key)
                except Failed as failure:
                    self.errors.append(str(failure))
                    time.sleep(0.005)

    def longest_gap_ms(self, begin: float, end: float) -> float:
        """Of the gaps between acknowledgements that overlap this time. Without one, it is the time itself."""
        times = self.acknowledged_at or [begin]
        gaps = zip(times, [*times[1:], max(times[-1], end)], strict=True)
        return 1000 * max((b - a for a, b in gaps if a < end and b > begin), default=end - begin)

    def figures(self, began: float, command: Step, ended: float) -> Figures:
        return {
            "before_ms": self.longest_gap_ms(began, command.began),
            "gap_ms": self.longest_gap_ms(command.began, ended),
            "seconds": command.seconds,
            "puts": len(self.revisions),
            "errors": len(self.errors),
        }


def take_over(size: Size, etcd: Path, directory: Path, leases: int) -> Figures:
    say(f"takeover: a take-over with {leases:,} leases")
    with servers.place(directory / "takeover") as place, filled(size, "etcd", etcd, place / "etcd", MEMBERS) as source:
        grant(source.ports[source.leader()], leases)
        cluster_id = int(call(source.ports[0], "maintenance/status")["header"]["cluster_id"])
        command = [servers.CORE, "take-over", "--cluster-id", f"{cluster_id:x}", "--save-to", place / "saved"]
        with standby_of(source, place) as standby, ThreadPoolExecutor(1) as pool:
            servers.settle(5.0)
            # A follower learns of the end of the take-over later than the leader.
            follower = (standby.leader() + 1) % MEMBERS
            writer, (_, _, variables) = Writer(standby.ports[follower]), standby.starts[follower]
            began, writing = time.monotonic(), pool.submit(writer.run)
            try:
                time.sleep(WARMUP_S)
                step = Step(command, place / "take-over.log", variables).wait()
                time.sleep(WARMUP_S)
                ended = time.monotonic()
            finally:
                writer.is_over.set()
            writing.result()
            verify(writer, leases)
    return writer.figures(began, step, ended)


def verify(writer: Writer, leases: int) -> None:
    """Speed counts only if nothing is lost."""
    with contextlib.closing(Gateway(writer.port)) as gateway:
        written, leased = gateway.count(writer.folder), gateway.count("leased")
        kept = len(gateway.call("lease/leases").get("leases", ()))
    if (kept, leased) != (leases, leases):
        raise Failed(f"the take-over has kept {kept:,} of {leases:,} leases, and {leased:,} of their keys")
    if written < len(writer.revisions):
        raise Failed(f"the take-over has kept {written:,} of {len(writer.revisions):,} acknowledged puts")
    if writer.errors:
        say(f"takeover: {len(writer.errors):,} puts have failed; the first error is: {writer.errors[0]}")
    elif writer.revisions != list(range(writer.revisions[0], writer.revisions[-1] + 1)):
        raise Failed("the revisions of the puts are not consecutive")


def take_over_rows(size: Size, runs: dict[int, list[Figures]]) -> None:
    print(
        f"\nA take-over by {MEMBERS} members from {MEMBERS} members of etcd with {size.keys:,} keys, while one "
        "sequential client writes at a follower of the standby. A gap is the longest time between two "
        f"acknowledgements, in the {WARMUP_S} s before the command, or from its start until {WARMUP_S} s after its "
        f"end; median (lowest–highest) of {size.rounds} runs, of which the worst is judged:"
    )
    report.head("leases", "gap before, ms", "gap, ms", "the command, s", "puts", "errors", "target")
    for leases, own in runs.items():
        report.row(f"{leases:,}", *gap_cells(own))


def gap_cells(runs: list[Figures]) -> list[object]:
    """The gaps before and during the command, its duration, the puts, the errors, and the verdict."""
    puts, errors = (sum(run[figure] for run in runs) for figure in ("puts", "errors"))
    is_brief = max(run["gap_ms"] for run in runs) <= HOLD_MAX_MS
    verdict = report.verdict([(f"gap ≤ {HOLD_MAX_MS / 1000:g} s", is_brief), ("no failed put", errors == 0)])
    return [*(spread(runs, figure) for figure in ("before_ms", "gap_ms", "seconds")), f"{puts:,}", errors, verdict]
