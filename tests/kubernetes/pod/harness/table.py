"""The table of waits, which has a row for each step of a test."""

import time
from collections import Counter
from dataclasses import dataclass, field

COLUMNS = ["test", "step", "longest pause", "failed calls", "all ready after", "start to ready", "sidecar's memory"]
NOTHING = "–"


@dataclass
class Step:
    """A row. `startup_seconds` is the longest time from a start of core's container until its pod was ready."""

    title: str
    begun: float = field(default_factory=time.time)
    ready_seconds: float = 0
    startup_seconds: float | None = None
    pause_seconds: float | None = None
    errors: Counter[str] = field(default_factory=Counter)
    sidecar_mib: float = 0


def cells_of(cells: list[str]) -> str:
    """A row of a table in Markdown."""
    return f"| {' | '.join(' '.join(cell.replace('|', '/').split()) for cell in cells)} |"


def row(name: str, step: Step) -> str:
    load = [NOTHING] * 2 if step.pause_seconds is None else [f"{step.pause_seconds:.2f} s", str(step.errors.total())]
    startup = NOTHING if step.startup_seconds is None else f"{step.startup_seconds:.1f} s"
    return cells_of(
        [f"`{name}`", step.title, *load, f"{step.ready_seconds:.0f} s", startup, f"{step.sidecar_mib:.0f} MiB"]
    )


def table(rows: list[str]) -> str:
    return "\n".join([cells_of(COLUMNS), "|---" * len(COLUMNS) + "|", *rows])
