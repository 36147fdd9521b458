"""The number of members changes."""

import contextlib
import os
import random
import time

import pytest
from framework.waiting import until

from kubernetes.pod.harness import faults
from kubernetes.pod.harness.checks import no_restart, same_members
from kubernetes.pod.harness.release import Release
from kubernetes.pod.node import control_plane, network

pytestmark = pytest.mark.extended


def test_scale(at: Release) -> None:
    at.install(1)
    with no_restart(at, 0):
        for replicas in (3, 5, 3, 1, 3):
            if replicas < at.replicas:
                # So that the leader is among the pods that go.
                at.move_leader(at.replicas - 1)
            with at.step(f"`kubectl scale` {at.replicas} → {replicas}"):
                at.scale(replicas)


def test_scale_by_helm(at: Release) -> None:
    at.install(1)
    with no_restart(at, 0):
        for replicas in (3, 1):
            with at.step(f"`helm upgrade` {at.replicas} → {replicas}"):
                at.apply({"replicaCount": replicas})


def test_scale_to_zero(at: Release) -> None:
    at.install()
    with same_members(at), at.step("`kubectl scale` 3 → 0 → 3"):
        at.scale(0)
        at.settle()
        at.scale(3)


def test_random_scalings(at: Release) -> None:
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"random_scalings: SEED={seed}", flush=True)
    rng = random.Random(seed)
    at.install()
    for number in range(10):
        before = at.replicas
        first, second = rng.sample([it for it in (1, 3, 5) if it != before], 2)
        # Shorter than the time for which a pod tries to leave: after that, 3 → 1 without pod 0 loses the quorum.
        seconds = rng.randrange(15)
        if before > 1 and number % 2 == 0:
            ordinal = rng.randrange(before)
            with at.step(f"{before} → {first} while pod {ordinal} is down for {seconds} s"), faults.down(at, ordinal):
                at.scale(first)
                time.sleep(seconds)
        elif number % 3 == 0:
            with at.step(f"{before} → {first}, and {seconds} s later → {second}"):
                at.scale(first)
                time.sleep(seconds)
                at.scale(second)
        else:
            with at.step(f"{before} → {first}"):
                at.scale(first)


def api_unreachable() -> contextlib.AbstractContextManager[None]:
    """For the pods only: the controllers and kubelet go on."""
    return faults.dropping("input", f"ip saddr {network.stacks()[0].pods} tcp dport {control_plane.PORT}")


@pytest.mark.node(alone=True)
def test_api_away(at: Release) -> None:
    at.install()
    with at.step("3 → 5 while the pods cannot reach the API for 20 s"), api_unreachable():
        at.scale(5)
        time.sleep(20)
        at.writes_go_on()
    with at.step("5 → 3 while they cannot reach it until two pods have ended"), api_unreachable():
        at.scale(3)
        until(lambda: len(at.pods()) == 3, "two pods have ended")
        at.writes_go_on()
    with at.step("3 → 1 while they cannot reach it for 20 s"), api_unreachable():
        at.scale(1)
        time.sleep(20)


def test_without_rbac(at: Release) -> None:
    at.install(3, {"rbac": {"create": False}})
    assert not at.kubectl("get", "roles,rolebindings", "--output=name")
    with at.step("`rbac.create=false`: a volume is lost"):
        at.wipe(0)
    # The steps of NOTES.txt.
    name = at.pod_name(3)
    url = f"http://{name}.{at.pod().spec['subdomain']}.{at.namespace.name}.svc.cluster.local:2380"
    with at.step("`etcdctl member add`, then 3 → 4"):
        added = at.ask(0, "member", "add", name, "--learner", f"--peer-urls={url}")
        at.scale(4)
        until(lambda: at.etcdctl(0, "member", "promote", f"{added['member']['ID']:x}"), "it is promoted")
    with at.step("`etcdctl member remove`, then 4 → 3"):
        at.ask(0, "member", "remove", f"{at.members()[name]:x}")
        at.scale(3)
