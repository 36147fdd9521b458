"""The section `page`: the tables and the chart of docs/reference/benchmarks.md, from one run beside etcd.

It uses the loads of the other sections, with fixed sizes and durations.
"""

import functools
import math
import os
import signal
import statistics
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import cluster
import kubernetes_load
import memory_limit
import nodes
import plot
import report
import servers
import slow_disk
import standby
import takeover
import volume
import watchers
import workloads
import writes
from kubernetes_load import Runs
from servers import Failed, Server, bulk_fill, say

Programs = dict[str, Path]
# How many times better metastore is than etcd, by the label of a bar.
Bars = dict[str, float]

SERVERS = ("etcd", "metastore")
ROUNDS = 5
SECONDS_EACH = 2.0
# The page's label for each load that it takes from `workloads`, `cluster` and `writes`.
ONE_MEMBER = {
    "put, 1 client": "put, 1",
    "put, 100 in flight": "put, 100",
    "put, 1000 in flight": "put, 1,000",
    "get (linearizable), 1 client": "get, 1",
    "get (linearizable), 100": "get, 100",
    "range of 1000 keys, 4": "range of 1,000 keys, 4",
}
THREE_MEMBERS = {
    "put, 3 clients": "three members: put, 3",
    "put, 100 in flight": "three members: put, 100",
    "put, 1000 in flight": "three members: put, 1,000",
    "get (linearizable), 100": "three members: get, 100",
}
ON_SLOW_DISK = {
    "put of 256 B, 100": "256 B, random",
    "put of 2 kB, 100": "2 kB, random",
    "put of a pod of 10 kB, 100": "a Pod of 10 kB",
}
WATCHERS = (100, 10_000)
SLOW_DISK_BYTES_PER_S = 50_000_000
LARGE_NODES = 20_000
# This load must exceed two cores with either server.
OVERLOAD_NODES = 50_000
TLS_NODES = 5_000


class Pair(NamedTuple):
    """A figure of both servers."""

    etcd: float
    metastore: float
    is_more_better: bool = False

    @classmethod
    def of_medians(cls, runs: Runs, figure: str, divisor: float = 1) -> Pair:
        etcd, metastore = (report.median(runs[name], figure) / divisor for name in SERVERS)
        return cls(etcd, metastore, is_more_better=figure == "ops_per_s")

    @property
    def advantage(self) -> float:
        better, worse = (self.metastore, self.etcd) if self.is_more_better else (self.etcd, self.metastore)
        return better / worse

    def __str__(self) -> str:
        """etcd's figure is bold if it is better by more than 1 %."""
        etcd, metastore = report.number(self.etcd), report.number(self.metastore)
        higher, lower = (self.etcd, self.metastore) if self.is_more_better else (self.metastore, self.etcd)
        return f"**{etcd}** / {metastore}" if higher > 1.01 * lower else f"{etcd} / {metastore}"


def print_columns(title: str, columns: dict[str, dict[str, Any]]) -> None:
    print(f"\n## {title}")
    report.head("figure", *columns)
    for label in next(iter(columns.values())):
        report.row(label, *(column[label] for column in columns.values()))


def print_rows(title: str, subject: str, rows: dict[str, dict[str, Any]]) -> None:
    print(f"\n## {title}")
    report.head(subject, *next(iter(rows.values())))
    for label, cells in rows.items():
        report.row(label, *cells.values())


def without_errors(runs: Runs) -> Runs:
    """These tables have no column for failed calls, and a rate would count them."""
    for name, own in runs.items():
        if errors := sum(run["errors"] for run in own):
            raise Failed(f"{errors:,} calls to {name} have failed")
    return runs


def cells_of(runs: Runs) -> dict[str, Any]:
    etcd, metastore = (without_errors(runs)[name] for name in SERVERS)
    return {
        "ops/s": Pair.of_medians(runs, "ops_per_s"),
        "ratio": report.ratio_with_spread(metastore, etcd, "ops_per_s"),
        "p99, ms": Pair.of_medians(runs, "p99_us", 1000),
        "CPU, µs": Pair.of_medians(runs, "cpu_us_per_op"),
        "RSS, MiB": Pair.of_medians(runs, "rss_mb"),
    }


def on_one_member(size: Any, programs: Programs, directory: Path) -> dict[str, Runs]:
    with servers.place(directory / "one") as place:
        both = servers.fresh(place / "data", programs)
        for server in both:
            server.load(bulk_fill(size.keys))
        options = f"--keys {size.keys} {size.timed()}"
        work = {name: f"{text} {options}" for name, text, _ in workloads.WORK}
        runs = {label: servers.in_turns(size.rounds, both, work[name]) for name, label in ONE_MEMBER.items()}
        servers.end_all()
    return runs


def on_three_members(size: Any, programs: Programs, directory: Path) -> dict[str, Runs]:
    work = {name: functools.partial(cluster.measure_round, size=size, work=text) for name, text, _ in cluster.WORK}
    with servers.place(directory / "three") as place:
        both = cluster.filled(size, programs, place)
        runs = {label: servers.in_turns(size.rounds, both, work[name]) for name, label in THREE_MEMBERS.items()}
        servers.end_all()
    return runs


def measure_throughput(size: Any, programs: Programs, directory: Path) -> Bars:
    runs = on_one_member(size, programs, directory) | on_three_members(size, programs, directory)
    rows = {label: cells_of(own) for label, own in runs.items()}
    print_rows("Throughput and latency", "workload, requests in flight", rows)
    charted = {
        "puts/s, one client": "put, 1",
        "puts/s, 100 in flight": "put, 100",
        "puts/s, 100 in flight, three members": "three members: put, 100",
        "gets/s, 100 in flight": "get, 100",
    }
    return {bar: rows[label]["ops/s"].advantage for bar, label in charted.items()}


def measure_watchers(size: Any, programs: Programs, directory: Path) -> Bars:
    rows = {}
    for count in WATCHERS:
        with servers.place(directory / "watchers") as place:
            watched = functools.partial(watchers.watched, count=count, rate=None, seconds=size.seconds)
            runs = servers.in_turns(size.rounds, servers.fresh(place / "data", programs), watched)
            servers.end_all()
        labels = {"ops/s": "events/s", "p99, ms": "p99 of the puts, ms"}
        rows[f"{count:,}"] = {labels.get(label, label): cell for label, cell in cells_of(runs).items()}
    print_rows("Watchers", "watchers", rows)
    return {"events/s, 100 watchers": rows["100"]["events/s"].advantage}


def measure_guarded_updates(size: Any, programs: Programs, directory: Path) -> Bars:
    def column(runs: Runs) -> dict[str, Pair]:
        def of_part(part: str) -> Runs:
            return {name: [run[part] for run in own] for name, own in runs.items()}

        return {
            "updates/s": Pair.of_medians(without_errors(runs), "ops_per_s"),
            "p99 of an update, ms": Pair.of_medians(runs, "p99_us", 1000),
            "p99 of a lease renewal, ms": Pair.of_medians(of_part("renewals"), "p99_us", 1000),
            "p50 of a list of 1,000 objects, ms": Pair.of_medians(of_part("lists"), "p50_us", 1000),
            "CPU per update, µs": Pair.of_medians(runs, "cpu_us_per_op"),
            "RSS, MiB": Pair.of_medians(runs, "rss_mb"),
        }

    at_full_speed, paced, _ = kubernetes_load.measure(size, programs, directory)
    fast = column(at_full_speed)
    print_columns("Guarded updates", {"at full speed": fast, "at the slower server's rate": column(paced)})
    return {
        "updates/s beside watches and lists": fast["updates/s"].advantage,
        "time of a short list beside them": fast["p50 of a list of 1,000 objects, ms"].advantage,
    }


def measure_slow_disk(size: Any, programs: Programs, directory: Path) -> Bars:
    rows = {}
    loads = {puts.label: puts for puts in writes.PUTS_ON_SLOW_DISK}
    for name, label in ON_SLOW_DISK.items():
        puts = loads[name]
        with servers.place(directory / "slow") as place, slow_disk.mounted(place / "mount") as disk:
            both = writes.filled(servers.fresh(disk.path / "data", programs), puts)
            disk.take(SLOW_DISK_BYTES_PER_S)
            runs = without_errors(writes.overwritten(both, puts, 1, size.slow_s))
        rows[label] = {
            "puts/s": Pair.of_medians(runs, "ops_per_s"),
            "p99, ms": Pair.of_medians(runs, "p99_us", 1000),
            "disk bytes per byte put": Pair.of_medians(runs, "written"),
        }
    print_rows("A slow disk", "value", rows)
    return {
        "slow disk: puts/s of Pods": rows["a Pod of 10 kB"]["puts/s"].advantage,
        "slow disk: puts/s of random 2 kB": rows["2 kB, random"]["puts/s"].advantage,
        "slow disk: p99 of those puts": rows["2 kB, random"]["p99, ms"].advantage,
    }


def nodes_column(runs: dict[str, nodes.Report]) -> dict[str, Pair]:
    def pair(figure: Callable[[nodes.Report], float], is_more_better: bool = False) -> Pair:
        return Pair(*(figure(runs[name]) for name in SERVERS), is_more_better)

    return {
        "acknowledged values, MB": pair(lambda run: run["bytes_put"] / 1e6, is_more_better=True),
        "failed calls": pair(lambda run: run["errors"]),
        "p99 of writes, ms": pair(nodes.ms),
        "p99 from write to event, ms": pair(lambda run: nodes.ms(run["watch_lag"])),
        "list of all Pods when idle, s": pair(lambda run: run["idle_list"]["seconds"]),
        "the same under load, s": pair(lambda run: nodes.list_seconds(run["lists"], run["idle_list"]["keys"])),
        "peak RSS of a member, MiB": pair(lambda run: run["peak_mib"]),
    }


def with_nodes(
    counts: Sequence[int], members: int, programs: Programs, directory: Path, quick: bool
) -> list[dict[str, Pair]]:
    """A column for each number of nodes. One store grows through all of them."""
    plan = nodes.Plan(members, directory, quick)
    plan.client, plan.has_tls, plan.memory_mib, plan.threads = "grpc-go", members > 1, 512, 0
    if not quick:
        plan.seconds, plan.interval = 45, 40
    runs: dict[int, dict[str, nodes.Report]] = {count: {} for count in counts}
    for name, program in programs.items():
        with nodes.started(name, program, plan, directory) as store:
            for count in counts:
                store.grow(count // 50 if quick else count)
                runs[count][name] = nodes.costs(store, plan)
    return [nodes_column(own) for own in runs.values()]


def measure_nodes(programs: Programs, directory: Path, quick: bool) -> Bars:
    large, overloaded = with_nodes([LARGE_NODES, OVERLOAD_NODES], 1, programs, directory, quick)
    (with_tls,) = with_nodes([TLS_NODES], cluster.MEMBERS, programs, directory, quick)
    columns = {
        f"{TLS_NODES:,} nodes, three members with TLS": with_tls,
        f"{LARGE_NODES:,} nodes, one member": large,
        f"{OVERLOAD_NODES:,} nodes, one member": overloaded,
    }
    print_columns("A large Kubernetes cluster", columns)
    return {
        f"{LARGE_NODES:,} nodes: peak RSS": large["peak RSS of a member, MiB"].advantage,
        f"{LARGE_NODES:,} nodes: p99 of writes": large["p99 of writes, ms"].advantage,
        f"{LARGE_NODES:,} nodes: time of an idle list": large["list of all Pods when idle, s"].advantage,
        "overload: acknowledged writes": overloaded["acknowledged values, MB"].advantage,
        "overload: p99 from write to event": overloaded["p99 from write to event, ms"].advantage,
    }


def measure_volume(programs: Programs, directory: Path, quick: bool) -> Bars:
    measured = volume.measure(programs, directory, quick, ["list", "load"])
    etcd = measured.pop("etcd")
    columns = {
        name: {label: Pair(etcd[label], figure) for label, figure in figures.items()}
        for name, figures in measured.items()
    }
    print_columns("A network volume", columns)
    large, small = columns.values()
    catch_up = next(label for label in large if label.startswith("a watch catches up"))
    return {
        "network volume: restart and list, in 2 GiB": large[volume.FIRST_LIST].advantage,
        "network volume: list under load, in 512 MiB": small[volume.LIST_UNDER_LOAD].advantage,
        "network volume: watch catches up, in 2 GiB": large[catch_up].advantage,
    }


def measure_move(size: Any, etcd: Path, directory: Path) -> None:
    with servers.place(directory / "standby") as place:
        source = Server("etcd", place, etcd)
        source.load(bulk_fill(size.standby_keys, standby.VALUE_BYTES))
        alone = standby.without_standby(size, source)
        follower = standby.Standby(place, source)
        first_copy = standby.copy(size, follower)
        following = standby.follow(size, follower)
        catching_up = standby.catch_up(size, follower)
        servers.end(follower.process)
        servers.end(source.process, signal.SIGKILL)
    take_overs = [takeover.take_over(size, etcd, directory, size.takeover_leases) for _ in range(size.rounds)]
    figures = {
        "first copy, s": first_copy["seconds"],
        "p99 of the standby's lag, ms": nodes.ms(following["lag"]),
        "time to catch up, s": catching_up["seconds"] if catching_up["has_caught_up"] else math.nan,
        "p99 of etcd's puts without a standby, ms": nodes.ms(alone),
        "the same while the standby follows, ms": nodes.ms(following),
        "the same while the standby catches up, ms": nodes.ms(catching_up),
        "longest pause of writes in a take-over, ms": max(run["gap_ms"] for run in take_overs),
        "failed puts in the take-overs": sum(run["errors"] for run in take_overs),
    }
    print_columns("A standby and a take-over", {"result": {label: report.number(it) for label, it in figures.items()}})


def sync_ms(directory: Path) -> float:
    """The median time to append to a file and to sync it, as a log does."""
    times = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(1000):
            began = time.perf_counter()
            file.write(os.urandom(4096))
            os.fdatasync(file.fileno())
            times.append(time.perf_counter() - began)
    return 1000 * statistics.median(times)


def measure_page(size: Any, programs: Programs, directory: Path, quick: bool, svg: Path | None) -> None:
    if tuple(programs) != SERVERS:
        raise Failed("the section page requires etcd, and no other build")
    if lacking := slow_disk.missing():
        raise Failed(f"the section page {lacking}")
    if not memory_limit.own_group():
        raise Failed("the section page needs cgroup v1 with its controller memory")
    if not quick:
        size.rounds, size.seconds = ROUNDS, SECONDS_EACH
    print(f"* a sync of 4 KiB takes {report.number(sync_ms(directory))} ms (median)", flush=True)
    # These loads run first, because they are the likeliest to exceed the machine's memory or disk.
    of_nodes = measure_nodes(programs, directory, quick)
    bars: Bars = {}
    for measure in (measure_throughput, measure_watchers, measure_guarded_updates, measure_slow_disk):
        say(measure.__name__.replace("_", " "))
        bars |= measure(size, programs, directory)
    bars |= of_nodes
    bars |= measure_volume(programs, directory, quick)
    if svg:
        svg.write_text(plot.advantages("metastore compared with etcd 3.7.5", bars))
    measure_move(size, programs["etcd"], directory)
