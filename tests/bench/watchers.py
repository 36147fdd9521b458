"""What an event costs with 1, 100 and 10,000 watchers of every key, each on its own stream."""

import functools
import time
import urllib.request
from pathlib import Path
from typing import Any

import report
import servers
from servers import Failed, Server

# Watchers, and puts a second. Every server sustains these rates. Without a rate, watchers may lag.
LOADS = [(1, 4000), (100, 1000), (10_000, 5), (1, None), (100, None), (10_000, None)]
CPU_RATIO_MAX = 0.5
WARMUP_S = 1.0
CREATION_LIMIT_S = 60


def wait_for_watchers(server: Server, count: int) -> None:
    deadline = time.monotonic() + CREATION_LIMIT_S
    line = f"etcd_debugging_mvcc_watcher_total {count}"
    while time.monotonic() < deadline:
        with urllib.request.urlopen(f"http://127.0.0.1:{server.port}/metrics", timeout=CREATION_LIMIT_S) as metrics:
            if line in metrics.read().decode().splitlines():
                return
        time.sleep(0.05)
    raise Failed(f"{server.name} does not have {count:,} watchers")


def watched(server: Server, count: int, rate: int | None, seconds: float) -> dict[str, Any]:
    """The report of the watchers. Its operations are events, and its latencies are those of the puts."""
    wait_for_watchers(server, 0)
    streams = f"--streams {count} --connections {min(count, 10)}"
    watchers = server.start_load(f"watch {streams} --warmup {WARMUP_S} --seconds {seconds}")
    wait_for_watchers(server, count)
    pace = f"--rate {rate}" if rate else ""
    written = server.load(f"put --connections 4 --in-flight 50 {pace} --warmup 0 --seconds {WARMUP_S + seconds + 0.5}")
    counted: dict[str, Any] = servers.reported(watchers)
    latencies = {figure: written[figure] for figure in ("p50_us", "p99_us")}
    return counted | latencies | {"errors": counted["errors"] + written["errors"]}


def measure_watchers(programs: dict[str, Path], directory: Path, rounds: int, seconds: float) -> None:
    print("\nEvents for watchers of every key. The CPU time includes the puts, and the latencies are theirs:")
    report.head(*report.WORK_HEAD)
    for count, rate in LOADS:
        started = servers.fresh(directory / f"watchers-{count}-{rate}", programs)
        runs = servers.in_turns(rounds, started, functools.partial(watched, count=count, rate=rate, seconds=seconds))
        pace = f"{rate:,} puts/s" if rate else "puts at full speed"
        report.work_rows(f"watchers: {count:,}, {pace}", runs, (None, CPU_RATIO_MAX))
        for server in started:
            server.stop()
            server.remove()
