"""Work whose cost must not grow faster than its size: watches that resume, deletes, and physical compaction."""

import math
import signal
from pathlib import Path
from typing import Protocol

import report
import servers
import writes
from servers import Server, bulk_fill, cores, fill, fresh, in_turns, say

EVENTS_BEHIND = 2
# Ten times the watches may take this many times the CPU: caches make even linear work cost more.
LINEAR_MAX = 15
# The kernel reports CPU time in these steps.
TICK_S = 0.01
FIRST_KEY_MAX_US = 300
QUEUE_REST = 1000

VALUE_BYTES = 10_000
OVERWRITTEN = 0.07
# One run of the load generator has a deadline, so a large store is filled in parts of this many keys.
PART_KEYS = 100_000
# A compaction may write this much for each byte that it frees, and this part of the store for its records.
WRITTEN_PER_FREED_MAX = 4
WRITTEN_ANYWAY = 0.02


class Size(Protocol):
    rounds: int
    seconds: float
    watchers: int
    queue_keys: int
    large_keys: int
    compact_gb: float


def measure_resume(size: Size, programs: dict[str, Path], directory: Path) -> None:
    print(f"\nWatches on 4 streams of one connection resume, each {EVENTS_BEHIND} events behind on a key of its own:")
    report.head("watches", "server", "all caught up s", "CPU s", "RSS MiB", "events missing or doubled", "target")
    cpu_s: list[float] = []
    for count in (size.watchers // 10, size.watchers):
        say(f"{count:,} watches resume")
        with servers.place(directory / "resume") as place:
            for server in fresh(place / "data", programs):
                server.load(bulk_fill(count))
                revision = server.revision() + 1
                server.load(fill(count, count * EVENTS_BEHIND))
                work = f"resume --keys {count} --watchers {count} --events {EVENTS_BEHIND} --revision {revision}"
                runs = [server.measure(f"{work} --streams 4 --deadline 200") for _ in range(size.rounds)]
                server.stop()
                if server.name == "metastore":
                    cpu_s.append(max(report.median(runs, "server_cpu_s"), TICK_S))
                wanted = []
                if server.name == "metastore" and count == size.watchers:
                    wanted = [linear(*cpu_s)]
                cells = (report.number(report.median(runs, figure)) for figure in ("seconds", "server_cpu_s", "rss_mb"))
                errors = sum(run["errors"] for run in runs)
                report.row(f"{count:,}", server.name, *cells, errors, report.verdict(wanted))


def linear(tenth_s: float, whole_s: float) -> tuple[str, bool | None]:
    """The target and whether it holds; None if a tick more for the tenth would decide it."""
    holds, may_hold = (whole_s <= LINEAR_MAX * seconds for seconds in (tenth_s, tenth_s + TICK_S))
    return f"{whole_s / tenth_s:.1f} × the CPU of a tenth, ≤ {LINEAR_MAX}", holds if holds == may_hold else None


def measure_first_key(size: Size, programs: dict[str, Path], directory: Path) -> None:
    print("\nOne client reads the first key of a prefix, behind keys that were just deleted:")
    report.head("deleted keys", "server", "p50 µs", "p99 µs", "CPU µs/op", "errors", "target")
    for count in (size.queue_keys // 10, size.queue_keys):
        say(f"the first key after {count:,} deletes")
        with servers.place(directory / "first-key") as place:
            both = fresh(place / "data", programs)
            for server in both:
                server.load(bulk_fill(count + QUEUE_REST))
                server.load(f"drain --keys {count} --total {count} --batch 100")
            for name, runs in in_turns(size.rounds, both, f"first-key --warmup 0 --seconds {size.seconds}").items():
                p50_us, *more = (report.median(runs, figure) for figure in ("p50_us", "p99_us", "cpu_us_per_op"))
                wanted = [(f"p50 ≤ {FIRST_KEY_MAX_US} µs", p50_us <= FIRST_KEY_MAX_US)] if name == "metastore" else []
                errors = sum(run["errors"] for run in runs)
                report.row(f"{count:,}", name, *map(report.number, (p50_us, *more)), errors, report.verdict(wanted))
            for server in both:
                server.stop()


def measure_deletes(size: Size, programs: dict[str, Path], directory: Path) -> None:
    print("\nOne call deletes all keys while another client puts, and `kill -9` follows at once:")
    report.head("keys", "server", "response", "after s", "longest wait of a put, s", "restart s", "target")
    for count in (size.large_keys, 2 * size.large_keys):
        for name, program in cores(programs).items():
            say(f"{name}: a delete of {count:,} keys")
            with servers.place(directory / "deletes") as place:
                server = Server(name, place, program)
                server.load(bulk_fill(count))
                servers.settle()
                run = server.load(f"delete-beside-puts --keys {count}")
                restart_s = server.restart(signal.SIGKILL)
                server.stop()
            wanted = [("answered", not run["errors"])] if name == "metastore" else []
            cells = map(report.number, (run["delete_s"], run["max_us"] / 1e6, restart_s))
            report.row(f"{count:,}", name, run["first_error"] or "OK", *cells, report.verdict(wanted))


def measure_compaction(size: Size, programs: dict[str, Path], directory: Path) -> None:
    """The defragmentation shows what the compaction has left, and what it costs to free that."""
    print(f"\nFreeing space in {size.compact_gb:g} GB of 10 kB values, of which {OVERWRITTEN:.0%} were overwritten:")
    report.head("call", "server", "s", "CPU s", "freed MB", "written MB", "written for each byte freed", "target")
    for name, program in cores(programs).items():
        say(f"{name}: physical compaction of {size.compact_gb:g} GB")
        with servers.place(directory / "compaction") as place:
            server = Server(name, place, program)
            fill_and_overwrite(server, round(size.compact_gb * 1e9 / VALUE_BYTES))
            writes.begin_anew(server)
            cells, freed, written = freeing(server, f"compact --revision {server.revision()} --physical true")
            most = WRITTEN_PER_FREED_MAX * freed + WRITTEN_ANYWAY * size.compact_gb * 1e9
            wanted = [(f"written ≤ {most / 1e6:,.0f} MB", written <= most)] if name == "metastore" else []
            report.row("`compact --physical`", name, *cells, report.verdict(wanted))
            report.row("then `defrag`", name, *freeing(server, "defragment")[0], "")
            server.stop()


def freeing(server: Server, call: str) -> tuple[list[str], int, int]:
    """The cells of a call's row, and the bytes that it frees and writes until the server is idle."""
    disk_mib, before, cpu_s = server.disk_mib(), server.disk_written_bytes(), server.cpu_s()
    seconds = server.load(f"{call} --deadline 280")["seconds"]
    server.rest()
    freed, written = max(disk_mib - server.disk_mib(), 0) * 2**20, server.disk_written_bytes() - before
    figures = seconds, server.cpu_s() - cpu_s, freed / 1e6, written / 1e6, written / freed if freed else math.nan
    return [report.number(figure) for figure in figures], freed, written


def fill_and_overwrite(server: Server, keys: int) -> None:
    """Overwrites at random, so that every file has old values."""
    parts = {f"--prefix {first}/": min(PART_KEYS, keys - first) for first in range(0, keys, PART_KEYS)}
    for prefix, count in parts.items():
        server.load(bulk_fill(count, VALUE_BYTES, prefix))
    puts = f"put --connections 10 --in-flight 100 --value-bytes {VALUE_BYTES}"
    for prefix, count in parts.items():
        run = server.load(f"{puts} {prefix} --keys {count} --total {math.ceil(count * OVERWRITTEN)}")
        if run["errors"]:
            raise servers.Failed(f"{server.name} has refused a put: {run['first_error']}")
