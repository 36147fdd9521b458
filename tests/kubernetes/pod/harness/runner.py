"""Runs scenarios inside the node, each in a Kubernetes namespace of its own."""

import concurrent.futures
import re
import time
import traceback
from pathlib import Path

from kubernetes.pod.harness.namespace import Namespace
from kubernetes.pod.harness.registry import Scenario, Skipped
from kubernetes.pod.harness.release import STRICT, Release
from kubernetes.pod.harness.table import Result, row

LOG_TAIL_LINES = 25


def run_all(scenarios: list[Scenario], jobs: int, logs: Path | None) -> list[Result]:
    with concurrent.futures.ThreadPoolExecutor(jobs) as pool:
        results = list(pool.map(lambda it: run(it, logs), [it for it in scenarios if not it.is_alone]))
    return results + [run(it, logs) for it in scenarios if it.is_alone]


def run(scenario: Scenario, logs: Path | None) -> Result:
    name, begun = scenario.name, time.monotonic()
    namespace = Namespace(re.sub("[_@]", "-", name))
    result = Result(name, namespace.steps)
    release = Release(namespace, scenario.release, scenario.is_rendered)
    if scenario.is_strict:
        release.values = release.values | STRICT
    try:
        scenario.play(release)
        acknowledged = sum(it.verify() for it in [release, *release.others] if it.load)
        verdict = "passed" + (f": {acknowledged} writes acknowledged, none lost" if acknowledged else "")
    except Skipped as reason:
        result.skipped, verdict = str(reason), f"!!!! SKIPPED pod::{name}: {reason} !!!!"
    except Exception as error:  # A failure is a row, and the other scenarios still run.
        result.failure = f"{type(error).__name__}: {error}"
        verdict = f"FAILED\n{traceback.format_exc()}"
    if logs:
        logs.mkdir(parents=True, exist_ok=True)
        (logs / f"{name}.log").write_text(namespace.report())
    elif result.failure:
        verdict += namespace.report(LOG_TAIL_LINES)
    steps = "".join(f"  {row(name, it)} {dict(it.errors) or ''}\n" for it in result.steps)
    print(f"== {name}, {time.monotonic() - begun:.0f} s\n{steps}  {verdict}", flush=True)
    for it in [release, *release.others]:
        if it.load:
            it.load.stop()
    namespace.remove()
    return result
