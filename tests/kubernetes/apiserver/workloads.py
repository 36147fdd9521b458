"""What a cluster asks of its store. Several tests run each workload, which returns a summary or fails an assertion."""

import concurrent.futures
import json
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from kubernetes.apiserver.api import APPLY, Api, Refused, names
from kubernetes.apiserver.control_plane import EVENT_LEASE_REUSE, EVENT_TTL, ControlPlane

OBJECTS = 5000
PAGE = 500


@dataclass
class Cluster:
    """`store` is the release of the chart in which the API server keeps everything, if it uses one."""

    store: Any
    plane: ControlPlane
    boot_seconds: float

    @property
    def api(self) -> Api:
        return self.plane.api

    def namespace(self, name: str, labels: dict = {}) -> str:
        self.api.post("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        return f"/api/v1/namespaces/{name}"

    def logs(self) -> str:
        pods = [self.store.namespace.report(25)] if self.store else []
        return "\n".join([*pods, *(f"--- {name}\n{self.plane.log(name)}" for name in self.plane.running)])


def until(holds: Callable, seconds: float, otherwise: str):
    """What `holds` returned, once it holds."""
    deadline = time.monotonic() + seconds
    while not (found := holds()):
        assert time.monotonic() < deadline, f"{otherwise}, after {seconds} s"
        time.sleep(0.1)
    return found


def refusal(call: Callable, *arguments, **options) -> Refused:
    try:
        call(*arguments, **options)
    except Refused as refused:
        return refused
    raise AssertionError("accepted")


def config_map(name: str, **data: str) -> dict:
    return {"metadata": {"name": name, "labels": {"of": "stories"}}, "data": data}


def boot(at: Cluster) -> str:
    """kube-apiserver and kube-controller-manager start on an empty store."""
    ready = lambda: "kube-root-ca.crt" in names(at.api.get("/api/v1/namespaces/default/configmaps"))
    until(ready, 60, "the controller manager has not made the root certificate's ConfigMap")
    version = json.loads(at.plane.kubectl("version", "--output=json"))["serverVersion"]["gitVersion"]
    kinds = len(at.plane.kubectl("api-resources", "--no-headers", "--cached=false").splitlines())
    revision = at.api.get("/api/v1/namespaces")["metadata"]["resourceVersion"]
    return f"{version}, ready {at.boot_seconds:.1f} s after its start, {kinds} kinds of resources, the store at revision {revision}"


def objects(at: Cluster) -> str:
    """Namespaces and ConfigMaps: create, conflict, patch, apply, finalizers, delete."""
    base = at.namespace("objects")
    maps = f"{base}/configmaps"
    made = at.api.post(maps, config_map("one", a="1"))
    assert refusal(at.api.post, maps, config_map("one", a="2")).reason == "AlreadyExists"
    changed = at.api.put(f"{maps}/one", {**made, "data": {"a": "2"}})
    assert int(changed["metadata"]["resourceVersion"]) > int(made["metadata"]["resourceVersion"])
    conflict = refusal(at.api.put, f"{maps}/one", {**made, "data": {"a": "3"}})
    assert conflict.reason == "Conflict", conflict
    assert at.api.patch(f"{maps}/one", {"data": {"b": "4"}})["data"] == {"a": "2", "b": "4"}
    applied = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "two"}, "data": {"c": "5"}}
    at.api.patch(f"{maps}/two?fieldManager=stories", applied, APPLY)
    at.api.patch(f"{maps}/one", {"metadata": {"finalizers": ["stories/hold"]}})
    at.api.delete(f"{maps}/one")
    held = at.api.get(f"{maps}/one")
    assert held["metadata"]["deletionTimestamp"], "a finalizer holds it"
    at.api.patch(f"{maps}/one", {"metadata": {"finalizers": None}})
    assert refusal(at.api.get, f"{maps}/one").code == 404
    at.api.delete(base)
    gone = lambda: "objects" not in names(at.api.get("/api/v1/namespaces"))
    until(gone, 60, "the namespace controller has not emptied the namespace")
    return "each as Kubernetes documents it; the emptied namespace is gone"


GROUP = "stories.example.org"
SCHEMA = {
    "type": "object",
    "properties": {"spec": {"type": "object", "required": ["size"], "properties": {"size": {"type": "integer", "minimum": 1}}}},
}
DEFINITION = {
    "metadata": {"name": f"boxes.{GROUP}"},
    "spec": {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"plural": "boxes", "singular": "box", "kind": "Box"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": SCHEMA}, "subresources": {"status": {}}}],
    },
}


def custom_resources(at: Cluster) -> str:
    """Custom resources: defined, validated, watched, their definition deleted."""
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    at.api.post(definitions, DEFINITION)
    boxes = f"/apis/{GROUP}/v1/namespaces/default/boxes"
    box = lambda name, size: {"apiVersion": f"{GROUP}/v1", "kind": "Box", "metadata": {"name": name}, "spec": {"size": size}}
    until(lambda: served(at, boxes), 30, "the definition is not served")
    assert refusal(at.api.post, boxes, box("none", 0)).reason == "Invalid"
    since = at.api.get(boxes)["metadata"]["resourceVersion"]
    for number in range(20):
        at.api.post(boxes, box(f"box-{number:02}", number + 1))
    seen = [it["spec"]["size"] for kind, it in first(at.api.watch(boxes, since, 10), 20) if kind == "ADDED"]
    assert seen == list(range(1, 21)), seen
    at.api.delete(f"{definitions}/boxes.{GROUP}")
    until(lambda: not served(at, boxes), 30, "the definition stays")
    return "20 objects, an invalid one refused, all seen by a watch in order; gone with their definition"


def served(at: Cluster, path: str) -> bool:
    try:
        at.api.get(path)
        return True
    except Refused as refused:
        # Not known yet, or known and not filled yet.
        assert refused.code in (404, 429), refused
        return False


def first(events, number: int) -> list:
    found = []
    for event in events:
        found.append(event)
        if len(found) == number:
            break
    return found


def leases(at: Cluster) -> str:
    """Leases: the controller manager's is renewed, and a stale writer loses."""
    path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
    lease = at.api.get(path)
    until(lambda: at.api.get(path)["spec"]["renewTime"] > lease["spec"]["renewTime"], 30, "it is not renewed")
    lost = refusal(at.api.put, path, {**lease, "spec": {**lease["spec"], "holderIdentity": "another"}})
    assert lost.reason == "Conflict", lost
    assert at.api.get(path)["spec"]["holderIdentity"] == lease["spec"]["holderIdentity"]
    return "renewed; a write over a version that is not the newest is refused"


def watches(at: Cluster) -> str:
    """Watches: 20 at once, 500 changes, each in order and none missing."""
    maps = f"{at.namespace('watches')}/configmaps"
    since = at.api.get(maps)["metadata"]["resourceVersion"]
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        watching = [pool.submit(lambda: first(mine(at.api.watch(maps, since, 60)), 500)) for _ in range(20)]
        wanted = [change(at, maps, number) for number in range(500)]
        seen = [events.result() for events in watching]
    for events in seen:
        assert events == wanted, (len(events), events[:3], wanted[:3])
    return f"{20 * 500} events, all as they were answered to the writer"


MINE = {f"one-{number}" for number in range(10)}


def mine(events: Iterator[tuple[str, dict]]) -> Iterator[tuple[str, str]]:
    """Kind and version. The root certificate's ConfigMap may come before or after the list."""
    return ((kind, it["metadata"]["resourceVersion"]) for kind, it in events if it["metadata"]["name"] in MINE)


def change(at: Cluster, maps: str, number: int) -> tuple[str, str]:
    """One write, as a watch must show it."""
    name, turn = f"one-{number % 10}", number // 10
    if turn == 0:
        return "ADDED", at.api.post(maps, config_map(name, n="0"))["metadata"]["resourceVersion"]
    return "MODIFIED", at.api.patch(f"{maps}/{name}", {"data": {"n": str(number)}})["metadata"]["resourceVersion"]


def pages(at: Cluster) -> str:
    """Many objects, listed in pages while others write."""
    maps = f"{at.namespace('many')}/configmaps"
    begun = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        for _ in pool.map(lambda number: at.api.post(maps, config_map(f"item-{number:05}", n=str(number), text="x" * 256)), range(OBJECTS)):
            pass
    created = time.monotonic() - begun
    begun = time.monotonic()
    found, revisions, left = [], set(), []
    for page in at.api.pages(maps, PAGE):
        found += [it for it in page["items"] if it["metadata"]["name"].startswith("item-")]
        revisions.add(page["metadata"]["resourceVersion"])
        left.append(page["metadata"].get("remainingItemCount"))
        at.api.post(maps, config_map(f"later-{len(left)}"))
    listed = time.monotonic() - begun
    assert [it["metadata"]["name"] for it in found] == [f"item-{number:05}" for number in range(OBJECTS)]
    assert all(it["data"]["n"] == str(number) for number, it in enumerate(found))
    assert len(revisions) == 1, "every page is of one revision"
    total = OBJECTS + 1  # and the root certificate's
    assert left == [total - PAGE * (n + 1) for n in range(OBJECTS // PAGE)] + [None], left
    chunks = at.plane.kubectl("get", "configmaps", "--namespace=many", f"--chunk-size={PAGE}", "--output=name")
    assert len(chunks.splitlines()) == OBJECTS + 1 + len(left)
    return (
        f"made in {created:.1f} s, listed in {listed:.1f} s: {len(left)} pages of one revision, each says how many are left; "
        f"no page has what was written meanwhile"
    )


def events_expire(at: Cluster) -> str:
    """Events, which expire with the leases of the store."""
    events = "/api/v1/namespaces/default/events"
    about = {"involvedObject": {"kind": "Node", "name": "node", "namespace": "default"}, "reason": "Story", "type": "Normal"}
    begun = time.monotonic()
    for number in range(50):
        at.api.post(events, {"metadata": {"name": f"story-{number}"}, "message": "hello", **about})
    mine = lambda: [it for it in names(at.api.get(events)) if it.startswith("story-")]
    assert len(mine()) == 50
    until(lambda: not mine(), EVENT_TTL + EVENT_LEASE_REUSE + 20, "they stay")
    took = time.monotonic() - begun
    assert took >= EVENT_TTL, f"gone after {took:.1f} s"
    return f"50 events, all gone {took:.0f} s later"


def renewed(at: Cluster) -> bool:
    path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
    before = at.api.get(path)["spec"]["renewTime"]
    time.sleep(3)
    return at.api.get(path)["spec"]["renewTime"] > before


def missing(wanted, found, where: str):
    """Paths of what was rendered and is not there; what the API adds is allowed."""
    if wanted in ({}, [], None) and found is None:
        return
    if isinstance(wanted, dict) and isinstance(found, dict):
        for key, value in wanted.items():
            yield from missing(value, found.get(key), f"{where}.{key}")
    elif isinstance(wanted, list) and isinstance(found, list) and all(isinstance(it, dict) and "name" in it for it in wanted):
        by_name = {it["name"]: it for it in found}
        for it in wanted:
            yield from missing(it, by_name.get(it["name"]), f"{where}[{it['name']}]")
    elif wanted != found:
        yield f"{where}: {wanted!r} became {found!r}"
