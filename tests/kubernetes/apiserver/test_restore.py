"""An API server's data moves from etcd with `restore`, and later an older backup is restored under it."""

import contextlib
import time

import pytest

from kubernetes.apiserver import workloads
from kubernetes.apiserver.api import Mirror, Refused, names
from kubernetes.apiserver.control_plane import ControlPlane
from kubernetes.apiserver.host import Host
from kubernetes.apiserver.patient import PatientApi
from kubernetes.apiserver.running import kubernetes_programs, running
from kubernetes.apiserver.workloads import Cluster, config_map, until

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("environment")]

WORKLOADS = [
    workloads.objects,
    workloads.custom_resources,
    workloads.leases,
    workloads.watches,
    workloads.events_expire,
]
ROLES = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
PART = {"stories.example.org/part": "true"}
# The API server reconnects with a back-off, and so do the informers behind it.
SECONDS = 120


@pytest.fixture
def host(directory, programs, etcd_tools):
    with running(Host(directory / "host", programs, etcd_tools)) as host:
        host.start("etcd")
        yield host


@pytest.fixture
def at(directory, host):
    with contextlib.closing(ControlPlane(directory, kubernetes_programs(), host.url)) as plane:
        plane.api = PatientApi(plane.port, plane.certificates, "admin")
        yield Cluster(None, plane, plane.start())


def test_move_with_an_outage_and_go_back(at: Cluster, host: Host) -> None:
    print(f"the move from etcd: {move(at, host)}")
    for workload in WORKLOADS:
        print(f"{workload.__name__}: {workload(at)}")
    print(f"an older backup: {go_back(at, host)}")


def move(at: Cluster, host: Host) -> str:
    workloads.boot(at)
    maps = f"{at.namespace('moved')}/configmaps"
    for number in range(100):
        at.api.post(maps, config_map(f"item-{number}", n=str(number)))
    before = at.api.get(maps, labelSelector="of=stories")["items"]
    hashkv = f"etcdctl --endpoints={host.url} endpoint hashkv"
    # "Stop the clients that write."
    at.plane.close()
    first = host.run(hashkv).split(", ")[1]
    host.stop("etcd")
    host.run(f"metastore-core restore {host.directory}/etcd --data-dir {host.directory}/metastore --bump-revision 0")
    host.start("metastore-core", "metastore-sidecar")
    second = host.run(hashkv).split(", ")[1]
    assert first == second, f"the hash {first} became {second}"
    at.plane.start()
    assert at.api.get(maps, labelSelector="of=stories")["items"] == before
    until(lambda: workloads.renewed(at), SECONDS, "the controller manager does not get its lease")
    return f"the hash is {first} before and after, and {len(before)} objects have their versions"


def add_part(at: Cluster, name: str) -> None:
    rule = {"apiGroups": [""], "resources": [name], "verbs": ["get"]}
    at.api.post(ROLES, {"metadata": {"name": name, "labels": PART}, "rules": [rule]})


def until_aggregated(at: Cluster, *parts: str) -> None:
    """The controller manager computes the role from its informer of all roles, so the role shows what that has."""

    def aggregated() -> set[str]:
        return {rule["resources"][0] for rule in at.api.get(f"{ROLES}/whole").get("rules") or []}

    until(lambda: aggregated() == set(parts), SECONDS, f"the controller manager does not have exactly {parts}")


def go_back(at: Cluster, host: Host) -> str:
    maps = f"{at.namespace('back')}/configmaps"
    mirror = Mirror(at.api, maps)

    def until_seen(*wanted: str) -> None:
        def views() -> list[set[str]]:
            try:
                # With version 0 the API server answers from its cache.
                lists = [{"items": mirror.items()}, at.api.get(maps, resourceVersion="0")]
            except Refused as refused:
                assert refused.code == 429, refused
                return []  # it fills its cache again
            return [set(names(it)) - {"kube-root-ca.crt"} for it in lists]

        until(lambda: views() == [set(wanted)] * 2, SECONDS, f"a watcher or the cache does not have exactly {wanted}")

    selectors = {"clusterRoleSelectors": [{"matchLabels": PART}]}
    at.api.post(ROLES, {"metadata": {"name": "whole"}, "aggregationRule": selectors})
    add_part(at, "older")
    at.api.post(maps, config_map("older"))
    until_aggregated(at, "older")
    host.run("metastore-sidecar backup", "metastore-sidecar")
    add_part(at, "newer")
    at.api.post(maps, config_map("newer"))
    until_aggregated(at, "older", "newer")
    until_seen("older", "newer")

    # Restored beside the running store: the controller manager exits if it cannot renew its lease for 10 s.
    data, restored = host.directory / "metastore", host.directory / "restored"
    host.run(f"metastore-core restore {host.backups} --data-dir {restored}")
    host.close()
    data.rename(host.directory / "old")
    restored.rename(data)
    host.start("metastore-core")
    begun = time.monotonic()
    until_seen("older")
    add_part(at, "newest")
    until_aggregated(at, "older", "newest")
    mirror.is_done = True
    assert all(it.poll() is None for it in at.plane.running.values()), "a program of Kubernetes has ended"
    seconds = time.monotonic() - begun
    return f"a watcher, the cache and the controller manager dropped the newer objects in {seconds:.0f} s"
