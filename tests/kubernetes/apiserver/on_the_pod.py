#!/usr/bin/env python3
"""Runs a Kubernetes API server that stores its objects in the chart's pod on the node of tests/kubernetes/pod/node.

Run by tests/kubernetes/pod/run, which provides the tools. The stories of cluster/stories.py are told in order to one cluster.
"""

import argparse
import os
import subprocess
import sys
import time
import traceback
from pathlib import Path

from kubernetes.apiserver.control_plane import ControlPlane
from kubernetes.apiserver.stories import EVERY, Cluster, Story
from kubernetes.pod.harness.namespace import Namespace
from kubernetes.pod.harness.release import Release
from kubernetes.pod.harness.table import cells_of
from kubernetes.pod.node import host, paths
from kubernetes.pod.node.packages import Unavailable


def main() -> int:
    options = argparse.ArgumentParser(description="Stories of a real API server on metastore.")
    options.add_argument("programs", nargs="?", type=Path, help="a directory with both; default: the Dockerfile's build")
    options.add_argument("--list", action="store_true", help="print them")
    options.add_argument("--only", help="a part of titles; the first story, the start, is always told")
    asked = options.parse_args()
    chosen = [it for it in EVERY if not asked.only or asked.only in it.title or it is EVERY[0]]
    if asked.list:
        print("\n".join(it.title for it in chosen))
        return 0
    if not paths.READY.exists():
        return again_on_a_node(asked.programs and asked.programs.resolve())
    told = run(chosen)
    failed = [it.title for it, _, failure in told if failure]
    rows = [cells_of([it.title, failure or said]) for it, said, failure in told]
    table = "\n".join(["| story | what happened |", "|---|---|", *rows, ""])
    print(table)
    print(f"{len(told) - len(failed)} stories went well" + (f", {len(failed)} failed: {', '.join(failed)}" if failed else ""))
    return 1 if failed else 0


def again_on_a_node(programs: Path | None) -> int:
    try:
        with host.running(f"stories-{os.getpid()}", programs) as node:
            return subprocess.run(node.entering(sys.executable, *sys.argv)).returncode
    except Unavailable as reason:
        print(f"!!!! SKIPPED pod::stories: {reason} !!!!")
        return 1 if os.environ.get("METASTORE_REQUIRE_ALL") else 0


def run(chosen: list[Story]) -> list[tuple[Story, str, str]]:
    """The stories' API server is a second one beside the node's own. It ends with the node."""
    store = Release(Namespace("stories"), "etcd")
    store.values = {"persistence": {"size": "4Gi"}}
    store.apply({})
    store.settle()
    plane = ControlPlane(store.directory, Path(os.environ["METASTORE_KUBERNETES_DIR"]), f"http://{store.pod().address}:2379")
    seconds = plane.start()
    return [tell(it, Cluster(store, plane, seconds)) for it in chosen]


def tell(story: Story, at: Cluster) -> tuple[Story, str, str]:
    begun = time.monotonic()
    said = failure = ""
    try:
        said = story.tell(at)
    except Exception as error:  # one story's failure is a row, not the end of the others
        failure = f"{type(error).__name__}: {error}"
        traceback.print_exc(file=sys.stdout)
        print(at.store.namespace.report(25))
        print(*(f"--- {name}\n{at.plane.log(name)}" for name in at.plane.running), sep="\n")
    print(f"== {story.title}, {time.monotonic() - begun:.0f} s\n  {f'FAILED: {failure}' if failure else f'well: {said}'}\n", flush=True)
    return story, said, failure


if __name__ == "__main__":
    sys.exit(main())
