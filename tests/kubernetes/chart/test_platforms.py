"""The chart on OpenShift, in a mesh, on IPv6, on volumes that ignore fsGroup, and under GitOps tools."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from kubernetes.chart.helm import HELMS, OPEN, Release, reasons, release, rendered
from kubernetes.chart.restricted import breaches
from kubernetes.chart.test_quorum import NAME, THREE
from kubernetes.chart.values_yaml import CHART

Tree = dict[str, Any]
# Values with every kind of pod and of NetworkPolicy.
EVERY_POD = {**THREE, "backup": {"url": "s3://a", "workloadIdentity": {"provider": "google"}}}
PERMISSIONS = {"volumePermissions": {"enabled": True}}


def maps(tree: object) -> Iterator[Tree]:
    """Every map in a tree."""
    if isinstance(tree, dict):
        yield tree
    for child in tree.values() if isinstance(tree, dict) else tree if isinstance(tree, list) else ():
        yield from maps(child)


def pods(objects: list[Tree]) -> dict[str, Tree]:
    """The specs of all pods, by the name of their first container."""
    return {it["containers"][0]["name"]: it for it in maps(objects) if "containers" in it}


def openshift(mode: str) -> Tree:
    return {"global": {"compatibility": {"openshift": {"adaptSecurityContext": mode}, "ofAnotherChart": True}}}


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(
    ("mode", "is_openshift", "has_ids"),
    [("auto", True, False), ("auto", False, True), ("force", False, False), ("disabled", True, True)],
)
def test_openshift_assigns_the_ids_of_every_pod(helm: str, mode: str, is_openshift: bool, has_ids: bool) -> None:
    values = EVERY_POD | openshift(mode) | {"containerSecurityContext": {"runAsUser": 1001, "seLinuxOptions": {}}}
    command = [helm, "template", "store", str(CHART), "--kube-version", "1.36.0", *OPEN, "--values", "-"]
    command += ["--api-versions", "security.openshift.io/v1"] * is_openshift
    text = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=True).stdout
    found = pods(list(yaml.safe_load_all(text)))
    assert set(found) == {"core", "rollout", "verify", "client"}
    for pod in found.values():
        ids = {key for it in maps(pod) for key in it} & {"runAsUser", "runAsGroup", "fsGroup", "seLinuxOptions"}
        assert len(ids) == (4 if has_ids else 0)
        assert breaches(pod) == []


@pytest.mark.parametrize("native", [True, False])
def test_the_volume_is_given_to_core_before_any_other_container_starts(native: bool) -> None:
    chart = release({**PERMISSIONS, "sidecar": {"native": native}})
    first = chart.pod()["initContainers"][0]
    assert (first["name"], first["image"]) == ("volume-permissions", "docker.io/library/busybox:1.37.0")
    assert first["volumeMounts"] == [{"name": "data", "mountPath": "/var/lib/metastore"}]
    assert all(it.startswith("volume-permissions: ") for it in breaches(chart.pod()))
    kubernetes_validate.validate(chart.one("StatefulSet"), "1.37.0", strict=True)


@pytest.mark.parametrize(
    ("values", "owner"),
    [
        ({}, "65532:65532"),
        ({"podSecurityContext": {"fsGroup": 0}, "containerSecurityContext": {"runAsUser": 1000000}}, "1000000:0"),
        ({"podSecurityContext": {"runAsUser": 7, "runAsGroup": 8, "fsGroup": None}}, "7:8"),
        ({"podSecurityContext": {"enabled": False, "runAsUser": 7}}, "65532:65532"),
    ],
)
def test_the_new_owner_is_the_user_of_core(values: Tree, owner: str) -> None:
    assert release(PERMISSIONS | values).container("volume-permissions")["command"][-2] == owner


@pytest.mark.skipif(os.geteuid() != 0, reason="chown requires root")
def test_only_the_volume_and_its_data_directory_change_their_owner(tmp_path: Path) -> None:
    command = [*release(PERMISSIONS).container("volume-permissions")["command"][:-1], str(tmp_path)]
    subprocess.run(command, check=True)
    assert tmp_path.stat().st_uid == 65532
    (tmp_path / "data" / "log").mkdir(parents=True)
    (tmp_path / "other").touch()
    (tmp_path / "data" / "link").symlink_to(tmp_path / "other")
    subprocess.run(command, check=True)
    assert [(tmp_path / it).stat().st_uid for it in ("data/log", "other")] == [65532, 0]


@pytest.mark.parametrize("values", [{"persistence": {"enabled": False}}, openshift("force")], ids=str)
def test_no_container_runs_as_root_where_it_has_nothing_to_do(values: Tree) -> None:
    assert rendered(release(PERMISSIONS | values)) == rendered(release(values))


def test_another_image_does_not_get_the_tag_of_busybox() -> None:
    chart = release({"volumePermissions": {"enabled": True, "image": {"repository": "somebody/shell"}}})
    assert chart.container("volume-permissions")["image"] == "docker.io/somebody/shell"


@pytest.mark.parametrize(
    ("values", "policy"),
    [
        ({}, "IfHealthyBudget"),
        ({"persistence": {"enabled": False}}, "IfHealthyBudget"),
        ({"persistence": {"sharedFilesystem": True}}, "IfHealthyBudget"),
        ({"pdb": {"unhealthyPodEvictionPolicy": "IfHealthyBudget"}}, "IfHealthyBudget"),
        ({"pdb": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}, "persistence": {"enabled": False}}, "AlwaysAllow"),
    ],
)
def test_by_default_no_pod_is_evicted_from_a_cluster_without_a_quorum(values: Tree, policy: str) -> None:
    assert release(THREE | values).one("PodDisruptionBudget")["spec"]["unhealthyPodEvictionPolicy"] == policy


def services(values: Tree) -> list[Tree]:
    return [it["spec"] for it in release(values).objects() if it["kind"] == "Service"]


def test_the_ports_of_both_services_declare_their_protocol() -> None:
    assert {port["appProtocol"] for it in services({}) for port in it["ports"]} == {"tcp"}
    values = {"service": {"clientPortNameOverride": "grpc-etcd", "appProtocol": "grpc"}}
    client = {"name": "grpc-etcd", "appProtocol": "grpc", "protocol": "TCP", "port": 2379, "targetPort": "client"}
    assert [it["ports"][0] for it in services(values)] == [client, client]


def test_both_services_have_the_ip_families() -> None:
    families = {"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6", "IPv4"]}
    assert all(families.items() <= it.items() for it in services({"service": families}))
    assert not any(families.keys() & it.keys() for it in services({}))


def test_every_pod_that_looks_names_up_has_the_dns_settings() -> None:
    dns = {"dnsPolicy": "None", "dnsConfig": {"nameservers": ["10.0.0.10"]}}
    found = pods(release(EVERY_POD | dns).objects())
    assert {name for name, pod in found.items() if dns.items() <= pod.items()} == {"core", "verify", "client"}


@pytest.mark.parametrize(
    ("values", "sentence"),
    [
        ({"service": {"clientPortNameOverride": "peer"}}, "service.clientPortNameOverride is peer, the name of"),
        ({"service": {"clientPortNameOverride": "A_b"}}, 'service.clientPortNameOverride is "A_b": write up to 63'),
        ({"service": {"ipFamilies": ["IPv4", "IPv6"]}}, "service.ipFamilies lists two families"),
        ({"service": {"ipFamilies": ["ipv6"]}}, 'service.ipFamilies[0] is "ipv6": write one of IPv4, IPv6'),
        ({"dnsPolicy": "None"}, "dnsPolicy is None, so the pods have no name server"),
        (openshift("yes"), 'global.compatibility.openshift.adaptSecurityContext is "yes": write one of auto'),
    ],
)
def test_what_kubernetes_would_reject_is_refused(values: Tree, sentence: str) -> None:
    (reason,) = reasons(release(values))
    assert reason.startswith(sentence)


def rules(chart: Release, name: str, direction: str) -> dict[int, list[Tree] | None]:
    """The peers of a policy's last rule for each port."""
    listed = chart.one("NetworkPolicy", name)["spec"].get(direction, [])
    return {port["port"]: rule.get("from") or rule.get("to") for rule in listed for port in rule["ports"]}


@pytest.mark.parametrize(
    ("mesh", "namespace", "ports"), [("istio", "istio-system", [15012]), ("linkerd", "linkerd", [8080, 8086, 8090])]
)
def test_a_proxy_in_a_pod_reaches_its_control_plane(mesh: str, namespace: str, ports: list[int]) -> None:
    chart = release({**THREE, "backup": {"url": "s3://a"}, "networkPolicy": {"serviceMesh": {"type": mesh}}})
    plane = [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}]
    for name in (NAME, "-rollout", "-verify"):
        egress = rules(chart, name, "egress")
        assert 53 in egress and all(egress[it] == plane for it in ports)


@pytest.mark.parametrize(("mesh", "tunnel"), [("istio-ambient", 15008), ("linkerd", 4143)])
def test_the_tunnel_admits_the_release_and_its_clients_but_no_monitors(mesh: str, tunnel: int) -> None:
    client = {"podSelector": {"matchLabels": {"a": "b"}}}
    chart = release({**THREE, "networkPolicy": {"serviceMesh": {"type": mesh}, "clients": [client]}})
    members, rollout = ({"podSelector": chart.one(it)["spec"]["selector"]} for it in ("StatefulSet", "Deployment"))
    assert rules(chart, NAME, "ingress")[tunnel] == [members, client, rollout]
    assert rules(chart, NAME, "egress")[tunnel] == rules(chart, "-rollout", "egress")[tunnel] == [members]
    assert tunnel not in rules(release(THREE), NAME, "ingress")
    for name in (NAME, "-rollout"):
        assert ("169.254.7.127/32" in str(rules(chart, name, "ingress").get(2381))) == (mesh == "istio-ambient")
        kubernetes_validate.validate(chart.one("NetworkPolicy", name), "1.37.0", strict=True)


@pytest.mark.parametrize("helm", HELMS)
def test_the_api_server_adds_nothing_inside_a_value_that_is_applied_as_a_whole(helm: str) -> None:
    values = {
        **EVERY_POD,
        "tracing": {"enabled": True},
        "networkPolicy": {"extraIngress": [{"ports": [{"port": 7}]}, {}], "extraEgress": [{"ports": [{"port": 7}]}]},
        "extraEnvVars": [
            {"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
            {"name": "B", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}},
        ],
    }
    chart = release(values, helm=helm)
    for it in maps(chart.objects()):
        assert all("protocol" in port for port in it.get("ports", []))
        assert "fieldPath" not in it or it["apiVersion"] == "v1"
        assert "resource" not in it or it["divisor"] == "1"
    (claim,) = chart.one("StatefulSet")["spec"]["volumeClaimTemplates"]
    assert (claim["apiVersion"], claim["kind"]) == ("v1", "PersistentVolumeClaim")
    assert (claim["spec"]["volumeMode"], claim["status"]) == ("Filesystem", {"phase": "Pending"})
