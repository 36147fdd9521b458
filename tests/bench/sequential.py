"""Short runs of sequential puts beside other writes: batching must not slow down a client that waits for each reply."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import nodes
import report
from nodes import Plan, Report, Store

# By the number of members. 10,000 nodes make 1,533 writes a second, which three members of etcd do not sustain.
NODES = {1: 10_000, 3: 5_000}
RUNS = 20
PUTS = 100
PAUSE_S = 0.25


def short_runs(store: Store, plan: Plan, runs: int) -> list[Report]:
    seconds = 5 + runs
    with ThreadPoolExecutor(1) as pool:
        others = pool.submit(store.run, plan, seconds)
        time.sleep(4)
        found = []
        while len(found) < runs and not others.done():
            found.append(store.load(f"fill --prefix sequential/ --keys {PUTS} --total {PUTS}", seconds))
            time.sleep(PAUSE_S)
        others.result()
    return found


def measure_sequential(programs: dict[str, Path], directory: Path, quick: bool) -> None:
    runs = 3 if quick else RUNS
    print(f"\nMedians of runs of {PUTS} sequential puts, beside the writes and watches of a Kubernetes cluster:")
    report.head("members", "nodes", "server", "runs", "puts/s", "slowest run", "p50 µs", "errors", "target")
    for members, count in NODES.items():
        plan = Plan(members, directory, quick)
        # No compaction and no list begins during the runs.
        plan.interval = 3600
        rates = {}
        for name, program in programs.items():
            with nodes.started(name, program, plan, directory) as store:
                store.grow(count // 10 if quick else count)
                found = short_runs(store, plan, runs)
            rates[name] = report.median(found, "ops_per_s")
            figures = rates[name], min(run["ops_per_s"] for run in found), report.median(found, "p50_us")
            is_compared = name == "metastore" and "etcd" in rates
            wanted = [("≥ etcd's", rates[name] >= rates["etcd"])] if is_compared else []
            errors = sum(run["errors"] for run in found)
            labels = members, f"{store.nodes:,}", name, len(found)
            report.row(*labels, *map(report.number, figures), errors, report.verdict(wanted))
