"""A Kubernetes API server with a client certificate stores its objects in three members with TLS and users, which fail.

During each workload the leader is killed. Then a new cluster runs the workloads again, and each time a follower loses its data.
"""

import threading

import pytest

from kubernetes.apiserver import workloads
from kubernetes.apiserver.members import Members, PlaneOnMembers
from kubernetes.apiserver.patient import PatientApi
from kubernetes.apiserver.running import kubernetes_programs, running, scratch

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("environment")]

WORKLOADS = [workloads.objects, workloads.custom_resources, workloads.leases, workloads.watches, workloads.pages, workloads.events_expire]
FAULTS = [Members.kill_the_leader, Members.wipe_a_follower]
# Into the workload.
FAULT_AFTER_SECONDS = 1


@pytest.fixture(scope="module", params=FAULTS)
def fault(request):
    return request.param


@pytest.fixture(scope="module")
def directory(fault):
    """Each fault gets a new cluster."""
    with scratch() as directory:
        yield directory


@pytest.fixture(scope="module")
def members(directory, core_binary):
    with running(Members(core_binary, directory / "members")) as members:
        yield members


@pytest.fixture(scope="module")
def at(directory, members):
    plane = PlaneOnMembers(directory, kubernetes_programs(), members)
    try:
        seconds = plane.start()
        plane.api = PatientApi(plane.port, plane.certificates, "admin")
        at = workloads.Cluster(None, plane, seconds)
        workloads.boot(at)
        yield at
    finally:
        plane.close()


@pytest.mark.parametrize("workload", WORKLOADS)
def test_member_fails(at, members, fault, workload):
    trouble = threading.Timer(FAULT_AFTER_SECONDS, fault, [members])
    trouble.start()
    try:
        print(workload(at))
    finally:
        trouble.join()
    members.ready()
