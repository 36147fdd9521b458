"""Starts a node, runs scenarios in it, and prints the table of their waits."""

import argparse
import importlib
import os
import pickle
import subprocess
import sys
import time
from pathlib import Path

from kubernetes.pod.harness import load, runner
from kubernetes.pod.harness.registry import SCENARIOS, Scenario
from kubernetes.pod.harness.table import Result, table
from kubernetes.pod.node import host, paths
from kubernetes.pod.node.packages import Unavailable

# In the order in which their scenarios start.
MODULES = (
    "acceptance single single_disk rollouts rollout_waits rollout_commands failures scaling security backups sites "
    "prefixes upgrades dependency lifecycle network"
).split()
RESULTS = paths.HOME / "results"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/kubernetes/pod/run", description=__doc__)
    parser.add_argument("programs", nargs="?", type=Path, help="a directory with both; default: the Dockerfile's build")
    parser.add_argument("--all", action="store_true", help="also the scenarios that CI does not run")
    parser.add_argument("--only", help="names, separated by commas")
    parser.add_argument("--list", action="store_true", help="print each name, and when it runs")
    parser.add_argument("--jobs", type=int, default=1, help="how many at once; more than one lengthens the waits")
    parser.add_argument("--logs", type=Path, help="a directory for the events and logs of all pods")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    asked = parser.parse_args()
    kinds = ("always", "all") if asked.all else ("always",)
    asked.names = asked.only.split(",") if asked.only else [name for name, it in SCENARIOS.items() if it.when in kinds]
    if unknown := set(asked.names) - set(SCENARIOS):
        parser.error(f"there is no scenario {', '.join(sorted(unknown))}: see --list")
    return asked


def on_a_node(family: str, scenarios: list[Scenario], asked: argparse.Namespace) -> list[Result]:
    """Runs this program again inside the node."""
    names, begun = [it.name for it in scenarios], time.monotonic()
    print(f"step: a node with {family}, and its images", flush=True)
    try:
        with host.running(f"scenarios-{os.getpid()}", asked.programs and asked.programs.resolve(), family) as node:
            load.build(node.inside(load.PROGRAM))
            print(f"The node is ready after {time.monotonic() - begun:.0f} s.\nstep: the pod's scenarios", flush=True)
            flags = [
                f"--only={','.join(names)}",
                f"--jobs={asked.jobs}",
                *([f"--logs={asked.logs}"] * bool(asked.logs)),
            ]
            if subprocess.run(
                node.entering(sys.executable, "-m", "kubernetes.pod.scenarios", "--inside", *flags)
            ).returncode:
                raise host.Broken(f"the scenarios did not end:\n{node.logs()}")
            return pickle.loads(node.inside(RESULTS).read_bytes())
    except Unavailable as reason:
        print(f"!!!! SKIPPED pod::{','.join(names)}: {reason} !!!!", flush=True)
        return [Result(it, skipped=str(reason)) for it in names]


def main() -> int:
    for module in MODULES:
        importlib.import_module(f"kubernetes.pod.scenarios.{module}")
    asked = arguments()
    chosen = [SCENARIOS[it] for it in asked.names]
    chosen.sort(key=lambda it: MODULES.index(it.play.__module__.rpartition(".")[2]))
    if asked.list:
        print("\n".join(f"{it.name:40} {it.when}" for it in SCENARIOS.values()))
        return 0
    if asked.inside:
        RESULTS.write_bytes(pickle.dumps(runner.run_all(chosen, asked.jobs, asked.logs)))
        return 0
    results = []
    for family in dict.fromkeys(it.family for it in chosen):
        results += on_a_node(family, [it for it in chosen if it.family == family], asked)
    failed, skipped = sum(bool(it.failure) for it in results), sum(bool(it.skipped) for it in results)
    print(table(results))
    print(f"scenarios: {len(results) - failed - skipped} passed, {failed} failed, {skipped} skipped")
    return 1 if failed or (skipped and os.environ.get("METASTORE_REQUIRE_ALL")) else 0


if __name__ == "__main__":
    sys.exit(main())
