"""What bounds the rate of puts and what they need: the busiest thread, memory, and latency as the rate grows."""

import os
from pathlib import Path
from typing import Protocol

import plot
import report
import servers
from servers import Server, bulk_fill, cores, fill, fresh, say

THREAD_US_MAX = 8
RSS_MAX_MB = 150
MB_PER_MIB = 2**20 / 1e6
IN_FLIGHT = (1, 4, 16, 64, 256, 1024)

ThreadSeconds = dict[tuple[str, str], float]


class Size(Protocol):
    seconds: float
    keys: int
    large_keys: int
    steady_s: float

    def timed(self, seconds: float) -> str: ...


def thread_seconds(pid: int) -> ThreadSeconds:
    """The CPU time of each thread, by its id and name."""
    found = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            name, _, rest = (task / "stat").read_text().partition("(")[2].rpartition(")")
        except OSError:  # it has ended
            continue
        found[task.name, name] = sum(map(int, rest.split()[11:13])) / os.sysconf("SC_CLK_TCK")
    return found


def seconds_between(before: ThreadSeconds, after: ThreadSeconds) -> list[tuple[float, str]]:
    """The CPU time that each thread has used between two readings, with its name."""
    return [(seconds - before.get(thread, 0), thread[1]) for thread, seconds in after.items()]


def measure_threads(size: Size, programs: dict[str, Path], directory: Path) -> None:
    """Without etcd, whose goroutines change threads."""
    print(f"\nCPU of single threads for each put, over {size.steady_s:g} s with 1,000 in flight:")
    report.head("keys", "server", "puts/s", "busiest thread", "its CPU µs", "the next threads, µs", "errors", "target")
    with servers.place(directory / "threads") as place:
        both = fresh(place / "data", cores(programs))
        for keys in (size.keys, size.large_keys):
            for server in both:
                say(f"{server.name}: threads at {keys:,} keys")
                server.load(bulk_fill(keys))
                thread_row(size, server, keys)
        for server in both:
            server.stop()


def thread_row(size: Size, server: Server, keys: int) -> None:
    servers.settle()
    pid = server.process.pid
    before = thread_seconds(pid)
    run = server.load(f"put --connections 20 --in-flight 1000 --keys {keys} --warmup 0 --seconds {size.steady_s}")
    spent = seconds_between(before, thread_seconds(pid))
    (most, busiest), *others = [(1e6 * seconds / max(run["ops"], 1), name) for seconds, name in sorted(spent)[:-5:-1]]
    wanted = [(f"≤ {THREAD_US_MAX} µs", most <= THREAD_US_MAX)] if server.name == "metastore" else []
    following = ", ".join(f"`{name}` {micros:.1f}" for micros, name in others)
    cells = report.number(run["ops_per_s"]), f"`{busiest}`", f"{most:.1f}", following
    report.row(f"{keys:,}", server.name, *cells, run["errors"], report.verdict(wanted))


def measure_memory(size: Size, programs: dict[str, Path], directory: Path) -> None:
    print(f"\nMemory with {size.keys:,} keys, over {size.steady_s:g} s of puts with 100 in flight:")
    report.head("server", "puts/s", "highest RSS MB", "RSS at the end", "of it not backed by files", "errors", "target")
    with servers.place(directory / "memory") as place:
        for name, program in programs.items():
            server = Server(name, place, program)
            # Single puts: the buffers of large transactions would stay in the RSS.
            server.load(fill(size.keys, more="--in-flight 100"))
            puts = f"put --connections 10 --in-flight 100 --keys {size.keys} --warmup 0 --seconds {size.steady_s}"
            run = server.load(puts)
            now, anonymous, peak = (mib * MB_PER_MIB for mib in server.memory_mib())
            server.stop()
            wanted = [(f"≤ {RSS_MAX_MB} MB", peak <= RSS_MAX_MB)] if name == "metastore" else []
            cells = map(report.number, (run["ops_per_s"], peak, now, anonymous))
            report.row(name, *cells, run["errors"], report.verdict(wanted))


def measure_curve(size: Size, programs: dict[str, Path], directory: Path, svg: Path | None) -> None:
    """One round of twice the usual length for each point."""
    say("rate against latency")
    print(f"\nRate against latency of puts, with {size.keys:,} keys:")
    report.head("in flight", "server", "puts/s", "p50 ms", "p99 ms", "errors")
    curves: dict[str, list[plot.Point]] = {name: [] for name in programs}
    with servers.place(directory / "curve") as place:
        both = fresh(place / "data", programs)
        for server in both:
            server.load(bulk_fill(size.keys))
        for count in IN_FLIGHT:
            puts = f"put --connections {min(count, 16)} --in-flight {count} --keys {size.keys}"
            for server in both:
                run = server.measure(f"{puts} {size.timed(2 * size.seconds)}")
                if not run["ops"]:
                    raise servers.Failed(f"{server.name} has answered no put: {run['first_error']}")
                point = plot.Point(run["ops_per_s"], run["p50_us"] / 1000, run["p99_us"] / 1000)
                curves[server.name].append(point)
                report.row(f"{count:,}", server.name, *map(report.number, point), run["errors"])
        for server in both:
            server.stop()
    if svg:
        title = f"Puts of 256 B on one member, with {IN_FLIGHT[0]} to {IN_FLIGHT[-1]:,} in flight"
        svg.write_text(plot.rate_against_latency(title, curves))
