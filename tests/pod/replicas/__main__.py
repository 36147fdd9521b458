"""Runs scenarios of several pods, each in a Kubernetes namespace of its own, and prints the table of their waits.

Real: Helm, the API server, the controllers, the containers, their networks and volumes. Played by cluster/agent.py:
scheduler, provisioner, kubelet and DNS. Missing: a second node, a DNS cache, and enforcement of the NetworkPolicy.
"""

import argparse
import concurrent.futures
import contextlib
import os
import sys
import time
import traceback
from dataclasses import dataclass, field
from pathlib import Path

import images
from cluster.agent import Agent
from cluster.stories import RESTRICTED
from kubelet.node import Node
from kubelet.pod import Pod
from replicas import backups, security  # noqa: F401 (they add their scenarios)
from replicas.plane import Plane
from replicas.release import Release, Step
from replicas.scenarios import SCENARIOS, Skipped
from table import cells_of

LOG_TAIL_LINES = 25


@dataclass
class Result:
    name: str
    steps: list[Step] = field(default_factory=list)
    failure: str = ""
    skipped: str = ""


def main() -> int:
    options = argparse.ArgumentParser(prog="tests/pod/run --replicas", description=__doc__)
    options.add_argument("--list", action="store_true", help="print the names of the scenarios")
    options.add_argument("--only", help="names, separated by commas")
    options.add_argument("--jobs", type=int, default=1, help="how many at once; more than one lengthens the waits")
    options.add_argument("--logs", type=Path, help="a directory for the events and logs of all pods")
    asked = options.parse_args()
    names = asked.only.split(",") if asked.only else list(SCENARIOS)
    if unknown := set(names) - set(SCENARIOS):
        options.error(f"there is no scenario {', '.join(sorted(unknown))}: see --list")
    if asked.list:
        print("\n".join(names))
        return 0
    with contextlib.ExitStack() as stack:
        node = stack.enter_context(contextlib.closing(Node(Path(os.environ["METASTORE_POD_NODE"]))))
        images.load(node)
        plane = stack.enter_context(contextlib.closing(Plane(node.directory / "pods" / "cluster")))
        plane.start()
        agent = stack.enter_context(contextlib.closing(Agent(plane.api, node, plane.certificates)))
        agent.start()
        with concurrent.futures.ThreadPoolExecutor(asked.jobs) as pool:
            results = list(pool.map(lambda name: run(plane, agent, name, asked.logs), names))
    print(table(results))
    failed, skipped = [it.name for it in results if it.failure], [it.name for it in results if it.skipped]
    print(f"{len(results) - len(failed) - len(skipped)} scenarios passed; failed: {failed}; skipped: {skipped}")
    return 1 if failed or (skipped and os.environ.get("METASTORE_REQUIRE_ALL")) else 0


def run(plane: Plane, agent: Agent, name: str, logs: Path | None) -> Result:
    result, namespace, begun = Result(name), name.replace("_", "-"), time.monotonic()
    plane.api.post("/api/v1/namespaces", {"metadata": {"name": namespace, "labels": RESTRICTED}})
    release = Release(plane, agent, namespace, "store", result.steps)
    try:
        SCENARIOS[name](release)
        acknowledged = sum(it.verify() for it in [release, *release.others])
        assert not agent.faults, f"the harness has failed: {agent.faults}"
        verdict = f"passed: {acknowledged} writes acknowledged, none lost"
    except Skipped as reason:
        result.skipped, verdict = str(reason), f"!!!! SKIPPED: {reason} !!!!"
    except Exception as error:  # a failure is a row, and the other scenarios still run
        result.failure = f"{type(error).__name__}: {error}"
        verdict = f"FAILED\n{traceback.format_exc()}"
    pods = [it.pod for it in [*agent.past, *agent.running.values()] if it.stored["metadata"]["namespace"] == namespace]
    if logs:
        logs.mkdir(parents=True, exist_ok=True)
        (logs / f"{name}.log").write_text(report(pods))
    elif result.failure:
        verdict += report(pods, LOG_TAIL_LINES)
    steps = "".join(f"  {row(name, it)} {dict(it.errors) or ''}\n" for it in result.steps)
    print(f"== {name}, {time.monotonic() - begun:.0f} s\n{steps}  {verdict}", flush=True)
    for it in [release, *release.others]:
        if it.load:
            it.load.stop()
    release.kubectl("delete", "statefulsets,jobs,pods,pvc", "--all", "--force", "--grace-period=0", "--wait=false")
    return result


def report(pods: list[Pod], lines: int = 0) -> str:
    """The events of each pod and the last lines of its logs; 0: all lines."""
    parts = []
    for pod in sorted(pods, key=lambda it: it.events[0].at):
        begun = time.gmtime(time.time() - time.monotonic() + pod.events[0].at)
        parts += [f"--- {pod.name}, since {time.strftime('%H:%M:%S', begun)}", pod.table()]
        for name in pod.containers:
            parts += [f"--- {pod.name} {name}", *pod.logs(name).splitlines()[-lines:]]
    return "\n".join(parts) + "\n"


def row(name: str, step: Step) -> str:
    load = ["–", "–"] if step.pause_seconds is None else [f"{step.pause_seconds:.2f} s", str(step.errors.total())]
    return cells_of([f"`{name}`", step.title, *load, f"{step.ready_seconds:.0f} s", f"{step.sidecar_mib:.0f} MiB"])


def table(results: list[Result]) -> str:
    lines = [
        "| scenario | step | longest pause | failed calls | all ready after | sidecar's memory |",
        "|---" * 6 + "|",
    ]
    for result in results:
        lines += [row(result.name, it) for it in result.steps]
        if reason := result.failure or result.skipped:
            verdict = "FAILED" if result.failure else "skipped"
            lines.append(cells_of([f"`{result.name}`", f"{verdict}: {reason}", *"––––"]))
    return "\n".join(lines)


if __name__ == "__main__":
    sys.exit(main())
