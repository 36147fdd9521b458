"""Objects that were deleted through the API server come back by `metastore-core undo`."""

import contextlib
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
from framework.commands import Failed
from framework.waiting import until

from kubernetes.apiserver import history
from kubernetes.apiserver.api import names
from kubernetes.apiserver.backed_up import BackedUp
from kubernetes.apiserver.clients import MAPS, NAMESPACE, Informer, by_name, config_map, version_of
from kubernetes.apiserver.flood import POD, SETTINGS
from kubernetes.apiserver.running import cluster_on, running
from kubernetes.apiserver.traffic import assert_equal, stored
from kubernetes.apiserver.workloads import Cluster, refusal

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("environment")]

PREFIX = f"/registry/configmaps/{NAMESPACE}/"
OBJECTS = 200
NAMESPACES = "/api/v1/namespaces"
APPLY = ("--apply", "--wait", 1)


@pytest.fixture(scope="module")
def store(directory):
    with running(BackedUp(directory, SETTINGS)) as store:
        yield store


@pytest.fixture(scope="module")
def at(directory, store):
    with cluster_on(store, directory) as at:
        yield at


def test_maps_from_history(at: Cluster, store: BackedUp) -> None:
    with informed(at, store) as informer:
        wanted = create_maps(at, "history")
        revision = store.revision()
        delete_maps(at, informer, "history")
        shown = store.undo(PREFIX, "--to-revision", revision)
        assert (shown["deleted"]["count"], shown["written"]) == (OBJECTS, 0), shown
        assert not wanted.keys() & stored(store, MAPS).keys(), "the command has written without --apply"
        bring_back(at, store, informer, wanted, "--to-revision", revision)
    print(f"an informer got {OBJECTS} ConfigMaps back as events, and no watch cache listed again")


def test_maps_from_a_backup(at: Cluster, store: BackedUp) -> None:
    """The ConfigMaps are newer than the sidecar's first backup, so they come from the stored log."""
    store.wait_for_backup(1)
    with informed(at, store) as informer:
        wanted = create_maps(at, "backup")
        revision, moment = store.revision(), moment_between_writes()
        # Neither of these two writes may come back.
        at.api.patch(f"{MAPS}/backup-0", {"data": {"text": "too new"}})
        at.api.post(MAPS, labelled_map("too-new", "backup"))
        delete_maps(at, informer, "backup")
        compacted = store.compact()
        try:
            raise AssertionError(f"compacted history was read: {store.undo(PREFIX, '--to-revision', revision)}")
        except Failed as failed:
            assert "--from" in str(failed), f"the error does not give the command that uses a backup: {failed}"
        store.wait_for_backup(compacted)
        bring_back(at, store, informer, wanted, "--to-time", moment)
    print(f"after a compaction, an informer got {OBJECTS} ConfigMaps back as they were at {moment}")


def moment_between_writes() -> str:
    """The leader stamps writes in milliseconds, so neither the last write nor the next one has this time."""
    time.sleep(0.01)
    moment = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    time.sleep(0.01)
    return moment


@contextlib.contextmanager
def informed(at: Cluster, store: BackedUp) -> Iterator[Informer]:
    """An informer of ConfigMaps. Afterwards it must equal the store, without a new list by it or by a watch cache."""
    cache_lists = at.plane.cache_lists()
    informer = Informer("the informer", [at.plane], 0, MAPS, at.plane)
    informer.start()
    yield informer
    informer.is_over.set()
    assert not informer.fatal and not informer.failures, (informer.fatal, informer.failures)
    history.check_versions_rise(informer.deliveries)
    listed = by_name(at.api.get(MAPS))
    assert_equal(informer.cache, listed, "the informer and a list")
    assert_equal({name: version_of(it) for name, it in listed.items()}, stored(store, MAPS), "a list and the store")
    again = sorted(at.plane.cache_lists().items() - cache_lists.items())
    assert not again, f"watch caches have listed again: {again}"


def labelled_map(name: str, group: str) -> dict:
    body = config_map(name, name)
    body["metadata"]["labels"] = {"group": group}
    return body


def create_maps(at: Cluster, group: str) -> dict[str, dict]:
    for number in range(OBJECTS):
        at.api.post(MAPS, labelled_map(f"{group}-{number}", group))
    return by_name(at.api.get(MAPS, labelSelector=f"group={group}"))


def delete_maps(at: Cluster, informer: Informer, group: str) -> None:
    deleted = set(names(at.api.delete(f"{MAPS}?labelSelector=group%3D{group}")))

    def has_every_delete() -> bool:
        return deleted == {it.name for it in informer.deliveries.events() if it.kind == history.DELETED}

    until(has_every_delete, "the informer has seen the deletes")


def bring_back(at: Cluster, store: BackedUp, informer: Informer, wanted: dict[str, dict], *moment: object) -> None:
    seen = len(informer.deliveries.events())
    done = store.undo(PREFIX, *moment, *APPLY)
    assert (done["written"], done["conflicts"]["count"], done["deleted_again"]["count"]) == (len(wanted), 0, 0), done
    until(lambda: wanted.keys() <= informer.cache.copy().keys(), "the informer has the ConfigMaps again")
    events = informer.deliveries.events()[seen:]
    assert sorted((it.kind, it.name) for it in events) == [(history.ADDED, name) for name in sorted(wanted)], events
    assert_restored({name: informer.cache[name] for name in wanted}, wanted)

    # A watch can end after any event. If two objects shared a version, the next watch would skip the second one.
    resumed = at.api.watch(MAPS, str(events[0].version), 60)
    assert next(resumed, (None, {"metadata": {}}))[1]["metadata"].get("name") == events[1].name, "an event was skipped"
    resumed.close()
    at.api.put(f"{MAPS}/{events[0].name}", informer.cache[events[0].name] | {"data": {"text": "in use again"}})
    until(lambda: informer.deliveries.events()[-1].kind == history.MODIFIED, "the informer has seen an update")


def assert_restored(found: dict[str, dict], wanted: dict[str, dict]) -> None:
    """A restored object differs only by its newer version: it keeps its UID and its time of creation."""

    def without_versions(objects: dict[str, dict]) -> dict[str, dict]:
        return {name: it | {"metadata": it["metadata"] | {"resourceVersion": ""}} for name, it in objects.items()}

    assert_equal(without_versions(found), without_versions(wanted), "the restored and the deleted objects")
    assert all(version_of(found[name]) > version_of(it) for name, it in wanted.items())


def test_namespace_from_history(at: Cluster, store: BackedUp) -> None:
    # The name of the neighbour begins with that of the deleted namespace.
    team, neighbour = at.namespace("team-a"), at.namespace("team-ab")
    paths = populate(at, "team-a")
    at.api.post(f"{neighbour}/configmaps", config_map("unwanted", "unwanted"))
    wanted = {path: at.api.get(path) for path in paths}
    revision = store.revision()
    at.api.delete(f"{neighbour}/configmaps/unwanted")
    at.api.delete(team)
    until(lambda: "team-a" not in names(at.api.get(NAMESPACES)), "the namespace controller has removed the namespace")
    assert not [key for key in store.versions("/registry/") if "team-a" in key.split("/")]

    at.plane.stop_controllers()
    done = store.undo("/registry/", "--segment", "team-a", "--to-revision", revision, *APPLY)
    at.plane.start_controllers()
    restored = {path: at.api.get(path) for path in paths}
    assert_restored(restored, wanted)
    # The garbage collector deletes an object that comes back before its owner.
    assert sorted(paths, key=lambda it: version_of(restored[it])) == paths, "they are not in the order of creation"
    assert at.api.get(team)["status"]["phase"] == "Active"
    assert refusal(at.api.get, f"{neighbour}/configmaps/unwanted").code == 404
    # Both require that the informers of the admission plugins have the namespace and the service account again.
    pod = {"metadata": {"name": "new"}, "spec": POD | {"serviceAccountName": "worker"}}
    until(lambda: at.api.post(f"{team}/pods", pod), "the namespace admits a new Pod")
    print(f"one command wrote {done['written']} keys, with {len(paths)} kinds of objects and nothing of the neighbour")


def populate(at: Cluster, namespace: str) -> list[str]:
    """Creates objects that no controller changes, and returns all paths in the order of their creation.

    The service account owns the other objects, most of whose keys sort before its own.
    """
    core = f"{NAMESPACES}/{namespace}"
    account = at.api.post(f"{core}/serviceaccounts", {"metadata": {"name": "worker"}})
    owner = {"apiVersion": "v1", "kind": "ServiceAccount", "name": "worker", "uid": account["metadata"]["uid"]}
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]
    bodies = {
        f"{core}/configmaps": {"data": {"colour": "green"}},
        f"{core}/secrets": {"stringData": {"word": "example"}},
        f"{core}/services": {"spec": {"ports": [{"port": 80}]}},
        f"{core}/pods": {"spec": POD | {"serviceAccountName": "worker"}},
        f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/roles": {"rules": rules},
        f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases": {"spec": {"holderIdentity": "worker"}},
    }
    for path, body in bodies.items():
        at.api.post(path, {"metadata": {"name": "worker", "ownerReferences": [owner]}, **body})
    return [core, f"{core}/serviceaccounts/worker", *(f"{path}/worker" for path in bodies)]
