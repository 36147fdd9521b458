"""The rollout controller: when it exists, what it may do, and what it depends on."""

import json
from pathlib import Path
from typing import Any

import pytest

from kubernetes.chart.helm import HELMS, Release, changes, notes, release
from kubernetes.chart.restricted import breaches
from kubernetes.chart.test_quorum import NAME, THREE, in_cluster

ROLLOUT = f"{NAME}-rollout"
KINDS = {"ServiceAccount", "Role", "RoleBinding", "NetworkPolicy", "Deployment"}
Tree = dict[str, Any]
ROLLING = {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}
ON_DELETE = {"type": "OnDelete"}
NO_WAIT = {"rollout": {"waitSeconds": 0}}


def controller(chart: Release) -> Tree:
    return chart.one("Deployment")["spec"]["template"]


def template_hash(chart: Release) -> str:
    return chart.one("StatefulSet")["metadata"]["annotations"]["metastore/template"]


@pytest.mark.parametrize("helm", HELMS)
def test_several_members_have_a_controller_that_replaces_their_pods(helm: str) -> None:
    chart = release({**THREE, "containerPorts": {"sidecar": 9381}}, helm=helm)
    assert chart.one("StatefulSet")["spec"]["updateStrategy"] == ROLLING
    own = [it for it in chart.objects() if it["metadata"]["name"] == ROLLOUT]
    assert {it["kind"] for it in own} == KINDS
    assert {it["metadata"]["labels"]["app.kubernetes.io/component"] for it in own} == {"rollout"}
    spec = chart.one("Deployment")["spec"]
    assert (spec["replicas"], spec["strategy"]) == (1, {"type": "Recreate"})
    (container,) = controller(chart)["spec"]["containers"]
    assert container["args"] == f"rollout --stateful-set {NAME} --port 9381 --template {template_hash(chart)}".split()
    assert container["image"] == chart.container("sidecar")["image"]
    assert container["readinessProbe"]["httpGet"] == {"path": "/readyz", "port": 9381}
    assert container["livenessProbe"]["httpGet"] == {"path": "/livez", "port": 9381}
    assert breaches(controller(chart)["spec"]) == []


@pytest.mark.parametrize(
    ("values", "strategy"),
    [
        ({"replicaCount": 0}, "RollingUpdate"),
        ({"replicaCount": 1}, "RollingUpdate"),
        ({"rbac": {"create": False}}, "RollingUpdate"),
        ({"rollout": {"enabled": False}}, "RollingUpdate"),
        ({"updateStrategy": {"type": "OnDelete"}}, "OnDelete"),
    ],
    ids=str,
)
def test_without_a_controller_the_strategy_is_that_of_the_values(values: Tree, strategy: str) -> None:
    chart = release(THREE | values)
    assert chart.one("StatefulSet")["spec"]["updateStrategy"] == {"type": strategy}
    assert "rollout" not in json.dumps(chart.objects()) and "metastore/template" not in json.dumps(chart.objects())
    assert "deployment/" not in notes(chart)


@pytest.mark.parametrize("rollout", [{"enabled": False}, {"order": "strict"}, {"order": "kubernetes"}], ids=str)
def test_another_order_restarts_no_member(rollout: Tree) -> None:
    assert release(THREE).pod() == release({**THREE, "rollout": rollout}).pod()


@pytest.mark.parametrize(
    ("values", "strategy"),
    [
        ({"rollout": {"order": "strict"}}, ON_DELETE),
        ({"persistence": {"enabled": False}}, ON_DELETE),
        (NO_WAIT, ON_DELETE),
        ({"persistence": {"enabled": False}, "rollout": {"order": "kubernetes", "waitSeconds": 0}}, ROLLING),
    ],
    ids=str,
)
def test_the_order_selects_the_strategy_and_the_command_in_the_notes(values: Tree, strategy: Tree) -> None:
    chart = release(THREE | values)
    assert chart.one("StatefulSet")["spec"]["updateStrategy"] == strategy
    assert (f"rollout status deployment/{ROLLOUT}" in notes(chart)) == (strategy == ON_DELETE)
    assert ("rollout status statefulset" in notes(chart)) == (strategy == ROLLING)
    assert ("may delete the only copy" in notes(chart)) == (strategy == ROLLING)


def pods(installed: Release, states: str) -> list[Tree]:
    """A letter for each pod: ready, not ready, terminating, or missing."""
    found = []
    for ordinal, state in enumerate(states):
        metadata = {"name": f"{NAME}-{ordinal}"} | ({"deletionTimestamp": "now"} if state == "t" else {})
        status = {"conditions": [{"type": "Ready", "status": str(state != "n")}]}
        found += [{"kind": "Pod", "metadata": metadata, "spec": installed.pod(), "status": status}] * (state != "m")
    return found


@pytest.mark.parametrize(
    ("before", "states", "strategy"),
    [
        (NO_WAIT, "rrr", ROLLING),
        (NO_WAIT, "nrr", ON_DELETE),
        (NO_WAIT, "rtr", ON_DELETE),
        (NO_WAIT, "rrm", ON_DELETE),
        (NO_WAIT, "nnn", ROLLING),
        ({}, "nrr", ROLLING),
    ],
    ids=str,
)
def test_pods_that_cannot_wait_get_the_strict_order_while_one_is_down(
    before: Tree, states: str, strategy: Tree, tmp_path: Path
) -> None:
    installed = release(THREE | before)
    cluster = in_cluster(tmp_path, [installed.one("StatefulSet"), *pods(installed, states)])
    chart = release(THREE, chart=cluster)
    assert chart.one("StatefulSet")["spec"]["updateStrategy"] == strategy
    assert ("uses rollout.order=strict" in notes(chart)) == (strategy == ON_DELETE)
    assert chart.pod() == release(THREE).pod() and controller(chart) == controller(release(THREE))


def test_the_wait_lengthens_the_grace_period_of_the_pod_only() -> None:
    chart = release({"terminationGracePeriodSeconds": 40, "rollout": {"waitSeconds": 7}, "core": {"preStopSeconds": 0}})
    core, sidecar = chart.container("core"), chart.container("sidecar")
    assert chart.pod()["terminationGracePeriodSeconds"] == 47
    probes = [it[probe] for it in (core, sidecar) for probe in ("startupProbe", "livenessProbe")]
    assert [it["terminationGracePeriodSeconds"] for it in probes] == [40, 30, 40, 40]
    assert core["lifecycle"]["preStop"]["exec"]["command"][1:] == ["prestop", "0", "7"]
    assert chart.variables()["METASTORE_LEAVE_TIMEOUT"] == "25s"


@pytest.mark.parametrize("theirs", [[], [{"name": "POD_REVISION", "value": "a"}]], ids=str)
def test_the_sidecar_knows_the_revision_of_its_pod(theirs: list[Tree]) -> None:
    env = release({"extraEnvVars": theirs}).container("sidecar")["env"]
    (revision,) = [it for it in env if it["name"] == "POD_REVISION"]
    assert revision["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.labels['controller-revision-hash']"


@pytest.mark.parametrize("values", [NO_WAIT, {"rbac": {"create": False}}], ids=str)
def test_without_the_wait_a_pod_has_the_grace_period_of_the_values(values: Tree) -> None:
    chart = release({**THREE, **values, "core": {"preStopSeconds": 0}})
    assert chart.pod()["terminationGracePeriodSeconds"] == 60 and "lifecycle" not in chart.container("core")
    assert "POD_REVISION" not in json.dumps(chart.objects())


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(
    ("own", "requests", "limits"),
    [
        ({}, {"cpu": "25m", "memory": "64Mi"}, {"cpu": "1", "memory": "128Mi"}),
        ({"limits": {"cpu": "20m"}}, {"cpu": "10m", "memory": "32Mi"}, {"cpu": "20m", "memory": "64Mi"}),
        ({"requests": {"cpu": None, "memory": "1Gi"}, "limits": None}, {"memory": "1Gi"}, None),
    ],
    ids=str,
)
def test_the_controller_has_the_sidecars_resources_unless_it_has_its_own(
    helm: str, own: Tree, requests: Tree, limits: Tree | None
) -> None:
    values = {**THREE, "sidecar": {"resources": {"limits": {"cpu": "1"}}}, "rollout": {"resources": own}}
    resources = controller(release(values, helm=helm))["spec"]["containers"][0]["resources"]
    assert (resources["requests"], resources.get("limits")) == (requests, limits)


def test_the_controller_may_delete_only_the_pods_of_seven_voters() -> None:
    chart = release({**THREE, "serviceAccount": {"create": False}})
    pods = [f"{NAME}-{it}" for it in range(7)]
    reads = {"apiGroups": ["apps"], "resources": ["statefulsets"], "verbs": ["get", "list", "watch"]}
    assert chart.one("Role", ROLLOUT)["rules"] == [
        {**reads, "resourceNames": [NAME]},
        {"apiGroups": [""], "resources": ["pods"], "resourceNames": pods, "verbs": ["get", "delete"]},
    ]
    account = {"kind": "ServiceAccount", "name": ROLLOUT, "namespace": "shop"}
    assert chart.one("RoleBinding", ROLLOUT)["subjects"] == [account]
    assert controller(chart)["spec"]["serviceAccountName"] == ROLLOUT != chart.pod()["serviceAccountName"]


def test_the_hash_changes_exactly_when_the_pod_template_does() -> None:
    before = template_hash(release(THREE))
    for values in ({"replicaCount": 5}, {"logLevel": "debug"}, {"rollout": {"podLabels": {"a": "b"}}}):
        assert template_hash(release(THREE | values)) == before
    for values in ({"podLabels": {"a": "b"}}, {"core": {"image": {"tag": "9"}}}, {"core": {"maxTxnOps": 7}}):
        assert template_hash(release(THREE | values)) != before
    assert template_hash(release(THREE, helm="helm3")) == before
    assert before not in json.dumps(release(THREE).one("StatefulSet")["spec"])


def test_scaling_replaces_the_controller_so_that_helm_waits_for_new_members() -> None:
    assert controller(release(THREE)) != controller(release({"replicaCount": 5}))


def test_what_can_break_the_members_does_not_reach_the_controller() -> None:
    values = {
        "extraEnvVars": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "gone", "key": "a"}}}],
        "sidecar": {"extraEnvVars": [{"name": "B", "value": "b"}]},
        "extraEnvVarsCM": "gone",
        "extraEnvVarsSecret": "gone",
        "extraVolumes": [{"name": "gone", "secret": {"secretName": "gone"}}],
        "initContainers": [{"name": "gone", "image": "gone"}],
        "sidecars": [{"name": "lost", "image": "gone"}],
        "affinity": {"nodeAffinity": {}},
        "podLabels": {"a": "b"},
        "podAnnotations": {"a": "b"},
        "auth": {"rbac": {"existingSecret": "gone"}},
        "backup": {"url": "s3://a", "existingSecret": "gone"},
    }
    changed = [it for it in changes(release(THREE), release(THREE | values)) if it.startswith("Deployment/")]
    assert changed == [f"Deployment/{ROLLOUT}.spec.template.spec.containers[rollout].args[6]"]


def test_the_controller_runs_where_the_members_may_and_logs_as_they_do() -> None:
    values = {
        "image": {"pullSecrets": ["a"]},
        "nodeSelector": {"pool": "store"},
        "tolerations": [{"operator": "Exists"}],
        "priorityClassName": "high",
        "logLevel": "debug",
        "logFormat": "json",
    }
    chart = release(THREE | values)
    pod = controller(chart)["spec"]
    for field in ("imagePullSecrets", "nodeSelector", "priorityClassName", "securityContext"):
        assert pod[field] == chart.pod()[field]
    assert [it.get("tolerationSeconds") for it in pod["tolerations"]] == [20, 20, None]
    variables = {it["name"]: it["value"] for it in pod["containers"][0]["env"]}
    assert variables == {"METASTORE_LOG_LEVEL": "debug", "METASTORE_LOG_FORMAT": "json"}


@pytest.mark.parametrize(("size", "seconds"), [("8Gi", 7 * 1510), ("100Gi", 7 * 6910), ("1Ei", 2**31 - 1)])
def test_the_deadline_allows_seven_slow_starts(size: str, seconds: int) -> None:
    chart = release({**THREE, "persistence": {"size": size}})
    assert chart.one("Deployment")["spec"]["progressDeadlineSeconds"] == seconds


def test_the_policies_let_the_controller_reach_the_sidecars_and_the_api_server() -> None:
    chart = release({**THREE, "networkPolicy": {"monitors": [], "apiServer": {"ports": [16443]}}})
    members, itself = ({"podSelector": chart.one(kind)["spec"]["selector"]} for kind in ("StatefulSet", "Deployment"))
    policy = chart.one("NetworkPolicy", ROLLOUT)["spec"]
    assert policy["podSelector"] == itself["podSelector"] and "ingress" not in policy
    egress = [([it["port"] for it in rule["ports"]], rule.get("to")) for rule in policy["egress"]]
    assert egress == [([2381, "sidecar"], [members]), ([16443], None)]
    ingress = chart.one("NetworkPolicy", NAME)["spec"]["ingress"]
    assert [rule["from"] for rule in ingress if rule["ports"][0]["port"] == 2381] == [[itself]]
    assert f"NetworkPolicy/{ROLLOUT}" not in release({**THREE, "networkPolicy": {"enabled": False}}).by_id()


def test_no_selector_of_members_finds_the_controller() -> None:
    labels = {"app.kubernetes.io/component": "member"}
    values = {"metrics": {"podMonitor": {"enabled": True}}, "rollout": {"podLabels": labels}, "commonLabels": labels}
    chart = release(THREE | values)
    selectors = [it["spec"]["selector"] for it in chart.objects() if it["kind"] == "Service"]
    selectors += [chart.one(kind)["spec"]["selector"]["matchLabels"] for kind in ("PodMonitor", "PodDisruptionBudget")]
    (soft,) = chart.pod()["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    terms = [soft["podAffinityTerm"], *chart.pod()["topologySpreadConstraints"]]
    selectors += [it["labelSelector"]["matchLabels"] for it in terms]
    assert not [it for it in selectors if it.items() <= controller(chart)["metadata"]["labels"].items()]


def test_the_longest_name_fits() -> None:
    assert all(len(it["metadata"]["name"]) <= 63 for it in release(THREE, name="x" * 53).objects())


def test_notes_wait_for_the_stateful_set_and_name_the_controllers_log() -> None:
    text = notes(release(THREE))
    assert f"rollout status statefulset/{NAME}" in text and f"logs deployment/{ROLLOUT}" in text
    assert "delete pod" not in text
    assert f"delete pod {NAME}-0 {NAME}-1 {NAME}-2" in notes(release({**THREE, "rollout": {"enabled": False}}))


def test_the_sidecar_knows_the_address_of_its_pod() -> None:
    def sources(values: Tree) -> list[str]:
        env = release(values).container("sidecar")["env"]
        return [it["valueFrom"]["fieldRef"]["fieldPath"] for it in env if it["name"] == "POD_IP"]

    theirs = {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
    assert sources({}) == sources({"extraEnvVars": [theirs]}) == ["status.podIP"]
