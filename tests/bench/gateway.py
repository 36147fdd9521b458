"""The JSON gateway, and the service Lock."""

from pathlib import Path
from typing import Any, Protocol

import report
import servers
from servers import Server, fill, fresh

JSON_WORK = {
    "JSON get, 100": "json-get --in-flight 100",
    "JSON put, 100": "json-put --in-flight 100",
}
LOCK_WORK = {
    "hand-over, 10 contenders": "lock --connections 10 --in-flight 10",
    "hand-over, 100 contenders": "lock --connections 10 --in-flight 100",
}

JSON_OPS_MIN = 3
LOCK_OPS_MIN = 1.5


class Size(Protocol):
    rounds: int
    keys: int

    def timed(self) -> str: ...


def measure_gateway(size: Size, programs: dict[str, Path], directory: Path) -> None:
    both = fresh(directory / "gateway", programs)
    for server in both:
        server.load(fill(size.keys))
    compare(
        size, both, "Through the JSON gateway, over HTTP/1.1 with a connection for each call:", JSON_WORK, JSON_OPS_MIN
    )


def measure_locks(size: Size, programs: dict[str, Path], directory: Path) -> None:
    both = fresh(directory / "locks", programs)
    compare(size, both, "One lock of the service Lock; the latency is the wait for it:", LOCK_WORK, LOCK_OPS_MIN)


def compare(size: Size, both: list[Server], title: str, work: dict[str, str], ops_min: float) -> None:
    """Measures each work at the servers in turns, prints the table, and stops the servers."""
    for server in both:
        require_service(server, next(iter(work.values())))
    print(f"\n{title}")
    report.head(*report.WORK_HEAD)
    generator_us = []
    for label, asked in work.items():
        runs: dict[str, list[dict[str, Any]]] = {server.name: [] for server in both}
        for number in range(size.rounds):
            for server in both if number % 2 == 0 else reversed(both):
                runs[server.name].append(server.measure(f"{asked} --keys {size.keys} {size.timed()}"))
        report.work_rows(label, runs, (ops_min, None))
        generator_us += [run["load_cpu_s"] * 1e6 / max(run["ops"], 1) for run in runs["metastore"]]
    print(f"\nThe load generator took at most {max(generator_us):.0f} µs of CPU for each operation of metastore.")
    for server in both:
        server.stop()


def require_service(server: Server, work: str) -> None:
    if error := server.load(f"{work} --keys 1 --warmup 0 --seconds 0.2")["first_error"]:
        raise servers.Failed(f"{server.name}: {work}: {error}")
