"""A workload like Kubernetes': guarded updates, watches by prefix, paged lists and lease renewals, all at once."""

from pathlib import Path
from typing import Any, Protocol

import report
import servers
from servers import bulk_fill, fresh, in_turns, say

Runs = dict[str, list[dict[str, Any]]]

# Updates have from 2 kB to this; the objects begin with the mean.
VALUE_BYTES_MAX = 10_000
VALUE_BYTES_MEAN = 6_000
# Label, the figure of a run or of one of its parts, and the divisor for the label's unit.
FIGURES = [
    ("guarded updates/s", None, "ops_per_s", 1),
    ("update, p50 ms", None, "p50_us", 1000),
    ("update, p99 ms", None, "p99_us", 1000),
    ("from sending an update to its event, p50 ms", "events", "p50_us", 1000),
    ("the same, p99 ms", "events", "p99_us", 1000),
    ("lease renewal, p99 ms", "renewals", "p99_us", 1000),
    ("list of 1,000 objects, p50 ms", "lists", "p50_us", 1000),
    ("CPU of all work for each update, µs", None, "cpu_us_per_op", 1),
    ("RSS, MiB", None, "rss_mb", 1),
]


class Size(Protocol):
    rounds: int
    objects: int
    writing_s: float

    def timed(self, seconds: float) -> str: ...


def measure(size: Size, programs: dict[str, Path], directory: Path) -> tuple[Runs, Runs, int]:
    """The runs at full speed, those at the slowest server's rate, and that rate."""
    say("a workload like Kubernetes'")
    work = f"kubernetes --keys {size.objects} --value-bytes {VALUE_BYTES_MAX} --connections 4 --in-flight 50"
    with servers.place(directory / "kubernetes") as place:
        both = fresh(place / "data", programs)
        for server in both:
            server.load(bulk_fill(size.objects, VALUE_BYTES_MEAN))
        work += f" {size.timed(size.writing_s)}"
        runs = in_turns(size.rounds, both, work)
        # More updates leave less CPU time for the lists.
        rate = int(min(report.median(own, "ops_per_s") for own in runs.values()))
        paced = in_turns(size.rounds, both, f"{work} --rate {rate}")
        for server in both:
            server.stop()
    return runs, paced, rate


def measure_kubernetes(size: Size, programs: dict[str, Path], directory: Path) -> None:
    runs, paced, rate = measure(size, programs, directory)
    print(f"\nA workload like Kubernetes', on {size.objects:,} objects:")
    table(runs)
    print(f"\nThe same with at most {rate:,} updates a second:")
    table(paced)


def table(runs: Runs) -> None:
    report.head("figure", *runs, "ratio")
    for label, part, figure, divisor in FIGURES:
        values = [report.median([run[part] if part else run for run in own], figure) / divisor for own in runs.values()]
        ratio = f"{values[-1] / values[0]:.2f}" if len(values) > 1 and values[0] > 0 else ""
        report.row(label, *map(report.number, values), ratio)
    report.row("errors", *(sum(run["errors"] for run in own) for own in runs.values()), "")
