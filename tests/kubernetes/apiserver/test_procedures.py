"""Namespaces and CRDs come back by the commands of docs/operations/undo-kubernetes.md, and stay."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from framework.waiting import throughout, until

from kubernetes.apiserver import manual
from kubernetes.apiserver.application import FINALIZER, Application
from kubernetes.apiserver.backed_up import BackedUp
from kubernetes.apiserver.controlled import LEASE
from kubernetes.apiserver.duration import ROUNDS, STAY_SECONDS
from kubernetes.apiserver.manual import Shell, blocks
from kubernetes.apiserver.running import cluster_on, running, scratch
from kubernetes.apiserver.workloads import Cluster, refusal

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("environment")]

UNAVAILABLE = 69
ROUNDS_PER_RESTART = 2


class DeletedNamespace(Application):
    LIST, DRY_RUN, APPLY = blocks("Restore a namespace")

    def __init__(self, at: Cluster, name: str, finalizers: tuple[str, ...] = ()) -> None:
        super().__init__(at.api, name, finalizers)
        self.plane = at.plane
        self.variables: dict[str, object] = {"namespace": name, "namespaces": name, "crd": self.crd}

    def delete(self) -> None:
        self.plane.kubectl("delete", "namespace", self.name, "--wait=false")

    def is_deleted(self) -> bool:
        return not self.items(self.namespace)

    def find_revision(self, shell: Shell) -> None:
        self.variables["revision"] = shell.revision(self.LIST, **self.variables)

    def restore(self, shell: Shell) -> None:
        self.find_revision(shell)
        shown = shell.run(self.DRY_RUN, **self.variables)
        assert f"/registry/{self.group}/databases/{self.name}/db-0" in shown, shown
        shell.run(self.APPLY, **self.variables)

    def verify(self, shell: Shell) -> None:
        """The dry run of the page lists none of the application's keys as deleted."""
        shown = json.loads(shell.run(f"{self.DRY_RUN.strip()} --json", **self.variables))
        assert not [key for key in shown["deleted"]["keys"] if self.name in key.split("/")], shown


class StuckNamespace(DeletedNamespace):
    (APPLY,) = blocks("Restore a stuck namespace")

    def __init__(self, at: Cluster, name: str) -> None:
        super().__init__(at, name, (FINALIZER,))

    def is_deleted(self) -> bool:
        conditions = self.api.get(self.namespace)["status"].get("conditions", [])
        is_stuck = any(it["type"] == "NamespaceFinalizersRemaining" and it["status"] == "True" for it in conditions)
        return is_stuck and not any(self.dependents().values())


class DeletedCrd(DeletedNamespace):
    LIST, DRY_RUN, APPLY = blocks("Restore a CRD")

    def delete(self) -> None:
        self.plane.kubectl("delete", "crd", self.crd, "--wait=false")

    def is_deleted(self) -> bool:
        unowned = {f"namespaces/{self.name}", "serviceaccounts/default", "configmaps/kube-root-ca.crt"}
        return self.uids().keys() == unowned and not any(self.dependents().values())


class StuckCrd(DeletedCrd):
    def __init__(self, at: Cluster, name: str) -> None:
        super().__init__(at, name, (FINALIZER,))

    def is_deleted(self) -> bool:
        return all("deletionTimestamp" in it["metadata"] for it in self.items(self.databases))


ACCIDENTS = {"namespace": DeletedNamespace, "stuck-namespace": StuckNamespace, "crd": DeletedCrd, "stuck-crd": StuckCrd}


def run_rounds(at: Cluster, name: str, shell: Shell, count: int, after_deletes: Callable[[], None]) -> str:
    """Each round has its own objects, deletes and undos. All rounds share the last wait, because a loss is final."""
    every = [kind(at, f"{name}-{it}-{number}") for number in range(count) for it, kind in ACCIDENTS.items()]
    for it in every:
        it.wait_for_controllers()
    together = ROUNDS_PER_RESTART * len(ACCIDENTS)
    for first in range(0, len(every), together):
        accidents = every[first : first + together]
        delete(*accidents)
        after_deletes()
        at.plane.stop_controllers()
        with ThreadPoolExecutor(len(accidents)) as operators:
            list(operators.map(lambda it: it.restore(shell), accidents))
        at.plane.start_controllers()
        assert_complete(*accidents)
    assert_stay(*every)
    for it in every:
        it.verify(shell)
    return (
        f"{count} × {', '.join(ACCIDENTS)}: {sum(len(it.wanted) for it in every)} objects "
        f"have their UIDs {STAY_SECONDS} s after the last round"
    )


def delete(*accidents: DeletedNamespace) -> None:
    for it in accidents:
        it.delete()
    for it in accidents:
        until(it.is_deleted, f"Kubernetes has deleted what it can of {it.name}")


def assert_complete(*applications: Application) -> None:
    for it in applications:
        until(lambda it=it: it.api.get(it.databases), f"the API server serves {it.crd}")
        it.wait_for_collector()
        assert not it.differences(), (it.name, it.differences())


def assert_stay(*applications: Application) -> None:
    def are_complete() -> bool:
        found = {it.name: differences for it in applications if (differences := it.differences())}
        assert not found, found
        return True

    throughout(STAY_SECONDS, are_complete, "all objects have their UIDs")
    are_complete()


# It is the first test, so that the shared cluster does not run beside its own.
def test_from_backups() -> None:
    """It has a cluster of its own, whose API server compacts."""

    def wait_for_compaction() -> None:
        revision = store.revision()
        until(lambda: store.compacted() >= revision, "the API server has compacted the deletes")
        store.wait_for_backup(revision)

    with (
        scratch() as directory,
        running(BackedUp(directory, {})) as store,
        cluster_on(store, directory, {"etcd-compaction-interval": "5s"}) as at,
    ):
        shell = Shell(store, at.plane, manual.BACKUPS, store.backups)
        print(run_rounds(at, "backups", shell, ROUNDS, wait_for_compaction))


@pytest.fixture(scope="module")
def store(directory):
    with running(BackedUp(directory, {})) as store:
        yield store


@pytest.fixture(scope="module")
def at(directory, store):
    with cluster_on(store, directory) as at:
        yield at


def test_beside_the_controller_manager(at: Cluster, store: BackedUp) -> None:
    """Whether the garbage collector deletes an object depends on a race, so both exit codes are correct."""
    shell = Shell(store, at.plane)
    accidents = [DeletedNamespace(at, f"beside-{number}") for number in range(3)]
    for it in accidents:
        it.wait_for_controllers()
    kept, lost = [], []
    for it in accidents:
        delete(it)
        it.find_revision(shell)
        done = store.try_undo("/registry/", "--segment", it.name, "--to-revision", it.variables["revision"], "--apply")
        assert done.returncode in (0, UNAVAILABLE), done
        report = json.loads(done.stdout)
        assert bool(report["deleted_again"]["count"]) == bool(done.returncode), done
        (lost if done.returncode else kept).append((it, report))
    throughout(STAY_SECONDS, at.plane.has_controllers, "the controller manager runs")
    for it, report in kept:
        assert not lost_objects(it, report), f"the exit code was 0: {report}"
    assert all(lost_objects(it, report) for it, report in lost), "the command has failed although nothing is lost"

    at.plane.stop_controllers()
    with ThreadPoolExecutor(len(accidents)) as operators:
        list(operators.map(lambda it: shell.run(StuckNamespace.APPLY, **it.variables), accidents))
    at.plane.start_controllers()
    for it in accidents:
        it.wait_for_collector()
    # A ReplicaSet that has both its restored Pod and a replacement may delete either.
    throughout(
        STAY_SECONDS,
        lambda: all(name.startswith("pods/") for it in accidents for name in it.differences()),
        "a second undo with --overwrite has restored the objects",
    )
    print(f"{len(lost)} of {len(accidents)} undos lose objects and exit with {UNAVAILABLE}; the others lose nothing")


def lost_objects(application: Application, report: dict) -> list[str]:
    """Omits objects that a controller created before the undo could write them, which are reported as conflicts."""
    conflicts = {f"{key.split('/')[2]}/{key.split('/')[-1]}" for key in report["conflicts"]["keys"]}
    return [it for it in application.differences() if it in application.wanted and it not in conflicts]


def test_with_the_lease_taken(at: Cluster, store: BackedUp) -> None:
    take, release = blocks("If you cannot stop kube-controller-manager")
    shell, accident = Shell(store, at.plane), DeletedNamespace(at, "lease")
    accident.wait_for_controllers()
    delete(accident)
    shell.run(take)
    assert not at.plane.has_controllers(), "the controller manager runs without its Lease"
    # A supervisor would do this.
    at.plane.start_controllers()
    accident.restore(shell)
    assert at.api.get(LEASE)["spec"]["holderIdentity"] == "undo"
    shell.run(release)
    assert_complete(accident)
    assert_stay(accident)
    print(f"the controller manager exits and waits for its Lease, and {len(accident.wanted)} objects stay")


def test_namespace_named_like_a_resource(at: Cluster, store: BackedUp) -> None:
    (apply,) = blocks("Other keys match the name")
    shell, accident = Shell(store, at.plane), DeletedNamespace(at, "configmaps")
    others = {"/api/v1/namespaces/default/configmaps": "other", "/api/v1/namespaces/default/secrets": accident.name}
    for path, name in others.items():
        at.api.post(path, {"metadata": {"name": name}})
    accident.wait_for_controllers()
    delete(accident)
    for path, name in others.items():
        at.api.delete(f"{path}/{name}")
    at.plane.stop_controllers()
    accident.find_revision(shell)
    shown = shell.run(accident.DRY_RUN, **accident.variables)
    assert "/registry/configmaps/default/other" in shown and "/registry/secrets/default/configmaps" in shown, shown
    shell.run(apply, **accident.variables)
    at.plane.start_controllers()
    assert_complete(accident)
    assert all(refusal(at.api.get, f"{path}/{name}").code == 404 for path, name in others.items())
    print(f"{len(accident.wanted)} objects are back, and the {len(others)} other keys that match are not")


def test_from_a_snapshot(at: Cluster, store: BackedUp) -> None:
    file = at.plane.directory / "now.db"

    def save_and_compact() -> None:
        store.save_snapshot(file)
        store.compact()

    print(run_rounds(at, "snapshot", Shell(store, at.plane, manual.SNAPSHOT, file), 1, save_and_compact))


def test_from_history(at: Cluster, store: BackedUp) -> None:
    print(run_rounds(at, "history", Shell(store, at.plane), ROUNDS, lambda: None))
