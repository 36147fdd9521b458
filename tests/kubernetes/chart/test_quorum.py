"""Several members: their number, their budget, their rights, and what an upgrade keeps for running pods."""

import json
import re
import shutil
from pathlib import Path

import pytest

from kubernetes.chart.helm import HELMS, changes, notes, reasons, release, rendered
from kubernetes.chart.values_yaml import CHART

NAME = "store-metastore"
THREE = {"replicaCount": 3}


def selector(chart):
    return chart.one("StatefulSet")["spec"]["selector"]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize("more", [{}, {"extraEnvVarsCM": "theirs"}, {"rbac": {"create": False}}], ids=str)
def test_the_pod_template_is_the_same_for_every_number_of_members(helm, more):
    templates = set()
    for count in range(8):
        chart = release({**more, "replicaCount": count, "allowEvenReplicaCount": True}, helm=helm)
        assert chart.one("StatefulSet")["spec"]["replicas"] == count
        assert chart.one("ConfigMap", "-run")["data"]["replicas"] == str(max(count, 1))
        assert (f"PodDisruptionBudget/{NAME}" in chart.by_id()) == (count >= 3)
        templates.add(
            re.search(r"(?ms)^kind: StatefulSet$.*?^(  template:$.*^  volumeClaimTemplates:)", rendered(chart))[1]
        )
    assert len(templates) == 1


def test_a_second_recovery_has_a_number():
    assert f"{NAME}-0:2" in str(release({**THREE, "recoverFrom": f"{NAME}-0:2"}).one("ConfigMap", "-run")["data"])


@pytest.mark.parametrize("helm", HELMS)
def test_the_variables_about_the_leader_are_written_only_if_they_are_set(helm):
    assert "LEADER" not in str(release(THREE, helm=helm).one("ConfigMap", "-run")["data"])
    chart = release({**THREE, "core": {"leaderPriority": -1, "autoMoveLeader": False}}, helm=helm)
    written = "".join(chart.one("ConfigMap", "-run")["data"].values())
    assert "METASTORE_AUTO_MOVE_LEADER=false\nMETASTORE_LEADER_PRIORITY=-1" in written


REFUSED = [
    *(({"replicaCount": it}, f"replicaCount is {it}: an even number of members tolerates") for it in (2, 4, 6)),
    *(({"replicaCount": it, "allowEvenReplicaCount": True}, f"replicaCount is {it}: more than 7") for it in (8, 9)),
    ({"replicaCount": -1}, "replicaCount is -1: write a whole number from 0"),
    ({**THREE, "persistence": {"existingClaim": "mine"}}, "persistence.existingClaim is mine, and replicaCount is 3"),
    *(
        ({**THREE, "recoverFrom": it}, f"recoverFrom is {it}, which is no pod of this release: write one of {NAME}-0,")
        for it in (f"{NAME}-3", f"{NAME}-01", f"{NAME}-0:0", f"{NAME}-3:2", "other-metastore-0", "0")
    ),
    *(({**THREE, "pdb": {"minAvailable": it}}, f"pdb.minAvailable is {it}: evictions") for it in (0, 1, "33%")),
    *(({**THREE, "pdb": {"maxUnavailable": it}}, f"pdb.maxUnavailable is {it}: evictions") for it in (2, "34%")),
    ({**THREE, "pdb": {"minAvailable": 2, "maxUnavailable": 1}}, "pdb.minAvailable and pdb.maxUnavailable are both"),
    ({"core": {"leaderPriority": "a-0=1, a-0 = 2"}}, "core.leaderPriority contains a-0 twice"),
    *(({"core": {"leaderPriority": it}}, "core.leaderPriority is") for it in ("high", "1,2", "a-0=", "a-0:1", 10**6)),
    ({"extraEnvVars": [{"name": "METASTORE_REPLICAS", "value": "3"}]}, "extraEnvVars: METASTORE_REPLICAS is set by"),
]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("values", "sentence"), REFUSED, ids=[it[1][:45] for it in REFUSED])
def test_what_would_cost_the_quorum_is_refused(helm, values, sentence):
    (reason,) = reasons(release(values, helm=helm))
    assert reason.startswith(sentence)


@pytest.mark.parametrize(
    ("count", "given", "expected"),
    [
        (3, {}, {"maxUnavailable": 1}),
        (7, {}, {"maxUnavailable": 1}),
        (3, {"minAvailable": "51%", "maxUnavailable": ""}, {"minAvailable": "51%"}),
        (3, {"maxUnavailable": 0}, {"maxUnavailable": 0}),
        (3, {"maxUnavailable": "33%"}, {"maxUnavailable": "33%"}),
        (5, {"maxUnavailable": "2"}, {"maxUnavailable": 2}),
    ],
)
def test_the_budget_keeps_a_quorum(count, given, expected):
    chart = release({"replicaCount": count, "pdb": given})
    rest = {"selector": selector(chart), "unhealthyPodEvictionPolicy": "IfHealthyBudget"}
    assert chart.one("PodDisruptionBudget")["spec"] == expected | rest


def test_only_pods_of_the_release_reach_its_peer_port():
    chart, other = (release({"containerPorts": {"peer": 7380}}, name=it) for it in ("store", "other"))
    policy = chart.one("NetworkPolicy")["spec"]
    ports, pods = [{"port": 7380, "protocol": "TCP"}], [{"podSelector": selector(chart)}]
    assert [rule["from"] for rule in policy["ingress"] if rule["ports"] == ports] == [pods]
    assert {"ports": ports, "to": pods} in policy["egress"]
    assert {"name": "peer", "containerPort": 7380, "protocol": "TCP"} in chart.container("core")["ports"]
    assert 7380 in [it["port"] for it in chart.one("Service", "-headless")["spec"]["ports"]]
    assert chart.variables()["METASTORE_LISTEN_PEER_URLS"] == "http://0.0.0.0:7380"
    assert selector(chart) != selector(other)
    for name in ("METASTORE_STATEFUL_SET", "METASTORE_INITIAL_ADVERTISE_PEER_URLS"):
        assert chart.variables()[name] == chart.variables("sidecar")[name] != other.variables()[name]


def test_pods_prefer_different_nodes_and_zones():
    chart = release(THREE)
    (soft,) = chart.pod()["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    (spread,) = chart.pod()["topologySpreadConstraints"]
    assert soft["podAffinityTerm"]["labelSelector"] == spread["labelSelector"] == selector(chart)
    assert spread["whenUnsatisfiable"] == "ScheduleAnyway"


def test_only_the_sidecar_has_a_token_and_its_rights_name_their_objects():
    chart = release({**THREE, "serviceAccount": {"name": "mine"}})
    reads = {"apiGroups": ["apps"], "resources": ["statefulsets"], "verbs": ["get", "list", "watch"]}
    records = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "patch"]}
    rules = [{**reads, "resourceNames": [NAME]}, {**records, "resourceNames": [f"{NAME}-cluster"]}]
    assert chart.one("Role", NAME)["rules"] == rules
    assert chart.one("RoleBinding", NAME)["subjects"] == [
        {"kind": "ServiceAccount", "name": "mine", "namespace": "shop"}
    ]
    (token,) = [it["name"] for it in chart.pod()["volumes"] if "projected" in it]
    for container, has_it in (("core", False), ("sidecar", True)):
        assert (token in [it["name"] for it in chart.container(container)["volumeMounts"]]) == has_it
    assert chart.variables()["METASTORE_MANAGE_MEMBERS"] == "true"
    assert "--set replicaCount=5" in notes(chart)


def test_the_record_has_no_data_of_the_chart_and_exists_only_with_volumes():
    chart = release({"freshStart": "7a"})
    assert "data" not in chart.one("ConfigMap", "-cluster")
    assert chart.variables("sidecar")["METASTORE_CLUSTER_CONFIG_MAP"] == f"{NAME}-cluster"
    assert "METASTORE_FRESH_START=7a" in chart.one("ConfigMap", "-run")["data"]["run.env"]
    without_volumes = release({"persistence": {"enabled": False}})
    assert without_volumes.variables("sidecar")["METASTORE_FRESH_START"] == "always"
    for other in (without_volumes, release({"rbac": {"create": False}})):
        assert f"{NAME}-cluster" not in rendered(other)


def test_without_the_role_there_is_no_token_and_notes_have_the_steps():
    chart = release({**THREE, "rbac": {"create": False}})
    assert not [it for it in chart.by_id() if it.startswith("Role")]
    assert "token" not in json.dumps(chart.pod()) and "6443" not in rendered(chart)
    assert chart.variables()["METASTORE_MANAGE_MEMBERS"] == "false"
    url = f"http://{NAME}-3.{NAME}-headless.shop.svc.cluster.local:2380"
    assert f"etcdctl member add {NAME}-3 --learner --peer-urls={url}" in notes(chart)


@pytest.mark.parametrize(("grace", "leave"), [(60, "40s"), (30, "10s"), (20, "1s"), (3600, "300s")])
def test_a_pod_has_the_rest_of_its_grace_period_to_leave(grace, leave):
    chart = release({"terminationGracePeriodSeconds": grace, "sidecar": {"shutdownGrace": "9s"}})
    assert chart.variables()["METASTORE_LEAVE_TIMEOUT"] == leave


def test_a_text_keeps_its_dollars_in_the_pod_template():
    assert release({"initialClusterToken": "$(A)$$"}).variables()["METASTORE_INITIAL_CLUSTER_TOKEN"] == "$$(A)$$$$"


def in_cluster(tmp_path, objects):
    """A copy of the chart whose `lookup` finds these objects."""
    chart = shutil.copytree(CHART, tmp_path / "metastore")
    found = {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}
    call = re.compile(r'lookup "[\w/]+" "(\w+)" (\$\w+|\(include [^)]*\)) (\$\w+|\((?:[^()]|\([^()]*\))*\))')
    fake = rf'(get (fromJson `{json.dumps(found).replace(chr(92), 2 * chr(92))}`) (print "\1/" \3) | default dict)'
    file = chart / "templates" / "helpers" / "_installed.tpl"
    text, count = call.subn(fake, file.read_text())
    assert count == file.read_text().count('lookup "')
    file.write_text(text)
    return chart


def running(chart):
    """The objects of a release that lookups can find, with its pod 0."""
    pod = {"kind": "Pod", "metadata": {"name": f"{NAME}-0"}, "spec": chart.pod()}
    return [pod, *(it for it in chart.objects() if it["kind"] in ("StatefulSet", "ConfigMap"))]


def installed_by(label: str, replicas: int, tmp_path: Path) -> Path:
    """A copy of the chart that finds a StatefulSet with this label `helm.sh/chart`."""
    stateful_set = release({"replicaCount": replicas}).one("StatefulSet")
    stateful_set["metadata"]["labels"]["helm.sh/chart"] = label
    return in_cluster(tmp_path, [stateful_set])


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(
    ("label", "before", "after"),
    [("metastore-0.3.0", 3, 3), ("metastore-0.2.0_1a2b", 3, 1), ("etcd-0.1.0", 1, 3)],
)
def test_new_pods_may_not_meet_members_older_than_0_4(
    helm: str, label: str, before: int, after: int, tmp_path: Path
) -> None:
    (reason,) = reasons(release({"replicaCount": after}, chart=installed_by(label, before, tmp_path), helm=helm))
    assert reason.startswith(f"the StatefulSet {NAME} is from the chart {label},")
    assert "first upgrade the chart and its images to 0.4.0, or stop all members" in reason


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(
    ("label", "before", "after"),
    [
        ("metastore-0.3.0", 0, 3),
        ("metastore-0.3.0", 3, 0),
        ("metastore-0.3.0", 1, 1),
        ("metastore-0.4.0", 3, 3),
        ("metastore-0.10.0", 3, 3),
        ("metastore-10.3.0", 3, 3),
    ],
)
def test_an_upgrade_in_which_no_pod_meets_such_a_member_is_allowed(
    helm: str, label: str, before: int, after: int, tmp_path: Path
) -> None:
    assert not reasons(release({"replicaCount": after}, chart=installed_by(label, before, tmp_path), helm=helm))


def test_an_upgrade_without_a_change_changes_nothing(tmp_path):
    values = {**THREE, "extraEnvVarsCM": "theirs"}
    assert changes(release(values), release(values, chart=in_cluster(tmp_path, running(release(values))))) == set()


def test_a_running_pod_keeps_the_configmap_of_its_revision(tmp_path):
    before = release({**THREE, "extraEnvVarsCM": "theirs"})
    chart = in_cluster(tmp_path, running(before))
    after = release({**THREE, "extraEnvVarsCM": "theirs", "core": {"maxTxnOps": 7}}, chart=chart)
    old, new = (f"ConfigMap/{it.container('core')['envFrom'][0]['configMapRef']['name']}" for it in (before, after))
    assert old != new and after.by_id()[old]["data"] == before.by_id()[old]["data"]
    assert after.variables()["METASTORE_MAX_TXN_OPS"] == "7"


def test_the_peer_urls_of_a_cluster_cannot_change(tmp_path):
    chart = in_cluster(tmp_path, running(release(THREE)))
    (reason,) = reasons(release({**THREE, "containerPorts": {"peer": 7380}}, chart=chart))
    assert reason.startswith("containerPorts.peer has changed")


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(
    ("replicas", "ready", "is_refused"),
    [(3, 0, False), (3, 1, False), (1, 1, False), (3, 2, True), (3, 3, True), (0, 0, True)],
)
def test_the_domain_can_be_corrected_until_a_second_member_works(helm, replicas, ready, is_refused, tmp_path):
    objects = running(release({"replicaCount": replicas, "clusterDomain": "wrong.example"}))
    (stateful_set,) = [it for it in objects if it["kind"] == "StatefulSet"]
    stateful_set["status"] = {"readyReplicas": ready} if ready else {}
    found = reasons(release(THREE, chart=in_cluster(tmp_path, objects), helm=helm))
    assert [it.split(":")[0] for it in found] == ["clusterDomain has changed"] * is_refused


@pytest.mark.parametrize("helm", HELMS)
def test_values_that_are_newer_than_a_release_have_their_defaults(helm, tmp_path):
    """With --reuse-values, Helm renders with the values.yaml of the installed chart."""
    chart = shutil.copytree(CHART, tmp_path / "metastore")
    (chart / "values.yaml").write_text("{}")
    values = {**THREE, "terminationGracePeriodSeconds": 30}
    old, new = release(values, chart=chart, helm=helm), release(values, helm=helm)
    assert all("ecurityContext" in it for it in changes(old, new))
