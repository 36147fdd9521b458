#!/usr/bin/env python3
"""Tells stories of a Kubernetes API server that stores its objects in three members, while members fail.

Run by tests/kubernetes/pod/run --members, which names the programs. During each story the leader is killed; then a new cluster hears the stories
again, and each time a follower loses its data.
"""

import os
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from kubernetes.apiserver import stories
from kubernetes.apiserver.members import Members, PlaneOnMembers
from kubernetes.apiserver.patient import PatientApi

TOLD = [stories.objects, stories.custom_resources, stories.leases, stories.watches, stories.pages, stories.events_expire]
FAULTS = [Members.kill_the_leader, Members.wipe_a_follower]
# Into the story.
FAULT_AFTER_SECONDS = 1


def main() -> int:
    failed = 0
    for fault in FAULTS:
        with tempfile.TemporaryDirectory(prefix="metastore-members.") as directory:
            failed += run(Path(directory), fault)
    print(f"{failed} stories failed" if failed else "all stories went well")
    return 1 if failed else 0


def run(directory: Path, fault: Callable[[Members], None]) -> int:
    """Returns how many stories failed."""
    members = Members(Path(os.environ["METASTORE_CORE_BIN"]), directory / "members")
    plane = PlaneOnMembers(directory, Path(os.environ["METASTORE_KUBERNETES_DIR"]), members)
    try:
        seconds = plane.start()
        plane.api = PatientApi(plane.port, plane.certificates, "admin")
        at = stories.Cluster(None, plane, seconds)
        stories.boot(at)
        return sum(not tell(it, at, members, fault) for it in TOLD)
    finally:
        plane.close()
        members.close()


def tell(story: Callable, at: stories.Cluster, members: Members, fault: Callable[[Members], None]) -> bool:
    """Whether the story went well."""
    title = next(it.title for it in stories.EVERY if it.tell is story)
    what, begun = fault.__name__.replace("_", " "), time.monotonic()
    trouble = threading.Timer(FAULT_AFTER_SECONDS, fault, [members])
    trouble.start()
    try:
        said = story(at)
        trouble.join()
        members.ready()
    except Exception:  # one story's failure is not the end of the others
        traceback.print_exc(file=sys.stdout)
        print(members.logs(), *(at.plane.log(name) for name in at.plane.running), sep="\n")
        print(f"== {what}: {title}: FAILED", flush=True)
        return False
    print(f"== {what}: {title}, {time.monotonic() - begun:.0f} s\n  well: {said}", flush=True)
    return True


if __name__ == "__main__":
    sys.exit(main())
