"""Values that were written for Bitnami's chart work, or are all answered in one message."""

import functools
import json
import shutil

import pytest
import yaml

from kubernetes.chart.helm import HELMS, notes, reasons, release, rendered
from kubernetes.chart.samples import another
from kubernetes.chart.test_environment import VALUES, nested
from kubernetes.chart.test_values import merged
from kubernetes.chart.values_yaml import CHART

TABLE = yaml.safe_load((CHART / "files" / "bitnami.yaml").read_text())
pytestmark = pytest.mark.parametrize("helm", HELMS)


def all_set(paths, leaf=True):
    return functools.reduce(merged, (nested(path, leaf) for path in paths))


def variables(**texts):
    return {"extraEnvVars": [{"name": name, "value": text} for name, text in texts.items()]}


def test_each_refused_key_has_its_advice(helm):
    values = merged(all_set(TABLE["refused"]), all_set(TABLE["refusedIfFalse"], False))
    expected = [f"{path}: {advice}" for path, advice in TABLE["refused"].items()]
    expected += [f"{path} is false: {advice}" for path, advice in TABLE["refusedIfFalse"].items()]
    assert sorted(reasons(release(values, helm=helm))) == sorted(expected)


def test_the_other_keys_change_nothing(helm):
    values = all_set([*TABLE["ignored"], *TABLE["accepted"], *TABLE["refusedIfFalse"]])
    values = merged(values, all_set([*TABLE["refused"], "auth.tls.enabled"], ""))
    assert rendered(release(values, helm=helm)) == rendered(release(helm=helm))
    assert f"have no effect here: {', '.join(TABLE['ignored'])}." in notes(release(values))


@pytest.mark.parametrize(("old", "new"), [it for it in TABLE["moved"].items() if not it[1].startswith("auth.")])
def test_an_old_spelling_means_the_same_as_its_new_place(helm, old, new):
    base = {"service": {"type": "NodePort"}, "metrics": {"prometheusRule": {"enabled": True}}}
    base |= {} if new == "replicaCount" else {"replicaCount": 5}
    sample = another(VALUES[new]) if VALUES[new].kind != "rest" else 7
    given = sample[0] if old == "persistence.accessMode" else sample
    theirs, ours = (release(merged(base, it), helm=helm) for it in (nested(old, given), nested(new, sample)))
    assert rendered(theirs) == rendered(ours) != rendered(release(base, helm=helm))


REFUSED = [
    ({"auth": {"rbac": {"allowNoneAuthentication": False}}}, "auth.rbac.allowNoneAuthentication is false, but there"),
    ({"allowNoneAuthentication": False}, "auth.rbac.allowNoneAuthentication is false, but there"),
    ({"auth": {"tls": {"enabled": True}}, "parentChartKeys": ["auth.tls.enabled"]}, "auth.tls.enabled: the parent"),
    ({"auth": {"mutualTls": True}}, "auth.mutualTls: this chart has no such value"),
    ({"networkPolicy": {"allowExternal": False}}, "networkPolicy.allowExternal is false, but every pod"),
    (variables(ETCD_PEER_AUTO_TLS="true"), "extraEnvVars: ETCD_PEER_AUTO_TLS: set the values under auth"),
    (variables(METASTORE_CERT_FILE="/a.pem"), "extraEnvVars: METASTORE_CERT_FILE: set the values under auth"),
    (variables(METASTORE_ROOT_PASSWORD=""), "extraEnvVars: METASTORE_ROOT_PASSWORD is empty"),
    (variables(ALLOW_NONE_AUTHENTICATION="no"), "auth.rbac.allowNoneAuthentication is false, but there"),
    ({"extraEnvVars": [{"name": "ETCD_ROOT_PASSWORD", "valueFrom": {"a": 1}}]}, "extraEnvVars: ETCD_ROOT_PASSWORD: se"),
    ({"extraEnvVars": [{"name": "ETCD_MAX_TXN_OPS", "valueFrom": {"a": 1}}]}, "extraEnvVars: ETCD_MAX_TXN_OPS is a"),
    (variables(ETCD_QUOTA_BACKEND_BYTES="lots"), 'extraEnvVars: ETCD_QUOTA_BACKEND_BYTES is "lots": write a number'),
    ({"image": {"tag": "3.5.21-debian-12-r5"}}, "image.tag is 3.5.21-debian-12-r5, a tag of etcd"),
    ({"service": {"port": 7, "ports": {"client": 8}}}, "service.port and service.ports.client differ"),
    ({"service": {"port": "http"}}, 'service.port is "http": write a whole number'),
    ({"podLabels": {"a": '{{ include "common.names.name" . }}'}}, "podLabels: uses a helper of Bitnami's chart"),
]


@pytest.mark.parametrize(("values", "sentence"), REFUSED, ids=[it[1][:45] for it in REFUSED])
def test_a_refusal_names_the_key(helm, values, sentence):
    (reason,) = reasons(release(values, helm=helm))
    assert reason.startswith(sentence)


SAME = [
    (variables(ETCD_QUOTA_BACKEND_BYTES="4294967296"), {"core": {"quotaBackendBytes": 4294967296}}),
    ({"auth": {"rbac": {"enabled": False, "existingSecret": "a"}}}, {}),
    ({"auth": {"rbac": {"enabled": True, "existingSecret": "a"}}}, {"auth": {"rbac": {"existingSecret": "a"}}}),
    ({"terminationGracePeriodSeconds": "", "resources": {"limits": {}, "requests": {}}}, {}),
    ({"livenessProbe": {"enabled": False}}, {"core": {"liveness": "disabled"}}),
    ({"persistentVolumeClaimRetentionPolicy": {"enabled": False, "whenDeleted": "Delete"}}, {}),
    ({"podLabels": {"app": "{{ .Release.Name }}"}}, {"podLabels": {"app": "store"}}),
    ({"nodeSelector": 'pool: {{ include "metastore.fullname" . }}'}, {"nodeSelector": {"pool": "store-metastore"}}),
    ({"service": {"host": "a"}, "team": {"b": 1}, "parentChartKeys": ["service.host", "team"]}, {}),
]


@pytest.mark.parametrize(("theirs", "ours"), SAME, ids=[str(it[0])[:45] for it in SAME])
def test_the_meaning_is_kept(helm, theirs, ours):
    assert rendered(release(theirs, helm=helm)) == rendered(release(ours, helm=helm))


def test_a_value_of_the_chart_overrides_a_variable_of_etcd(helm):
    chart = release({**variables(ETCD_MAX_TXN_OPS="9"), "core": {"maxTxnOps": 7}}, helm=helm)
    assert chart.variables()["METASTORE_MAX_TXN_OPS"] == "7"


def test_a_template_for_another_program_stays(helm):
    annotations = {"vault": '{{ with secret "a" }}{{ .Data.b }}{{ end }}', "rule": "{{ $labels.pod }}"}
    template = release({"podAnnotations": annotations}, helm=helm).one("StatefulSet")["spec"]["template"]
    assert template["metadata"]["annotations"] == annotations


# Values in the shape of those that three projects have for etcd, and the keys that each must change.
PARENTS = {
    "apisix": (
        """
        replicaCount: 3
        prefix: /gateway
        timeout: 15
        image: {registry: docker.io, repository: somebody/etcd, tag: latest}
        service: {port: 2379}
        containerSecurityContext: {enabled: false}
        autoCompactionRetention: 2h
        auth:
          rbac: {create: false, rootPassword: ""}
          tls: {enabled: false, verify: true, sni: "", existingSecret: "", certFilename: "", certKeyFilename: ""}
        """,
        {"image.registry", "image.repository", "image.tag"},
    ),
    "milvus": (
        """
        replicaCount: 3
        name: etcd
        image: {repository: somebody/etcd, tag: 3.5.1-r2}
        service: {port: 2379, peerPort: 2380}
        pdb: {create: false}
        auth: {rbac: {create: false, enabled: false}, token: {enabled: false}}
        persistence: {accessMode: ReadWriteOnce, storageClass: null, size: 12Gi}
        readinessProbe: {enabled: true, periodSeconds: 15}
        livenessProbe: {enabled: true, timeoutSeconds: 8}
        autoCompactionMode: revision
        autoCompactionRetention: "2000"
        extraEnvVars:
          - {name: ETCD_HEARTBEAT_INTERVAL, value: "400"}
          - {name: ETCD_ELECTION_TIMEOUT, value: "2000"}
        """,
        {"image.repository", "image.tag"},
    ),
    "mayastor": (
        """
        replicaCount: 3
        externalUrl: ""
        debug: false
        localpvScConfig: {enabled: true, basePath: "/srv/{{ .Release.Name }}"}
        client: {secureTransport: false}
        peer: {secureTransport: false}
        auth: {rbac: {create: false, enabled: false, allowNoneAuthentication: true}}
        persistence: {storageClass: local, size: 3Gi, reclaimPolicy: Delete}
        service: {port: 2379, nodePorts: {clientPort: 30379, peerPort: ""}}
        podAntiAffinityPreset: hard
        removeMemberOnContainerTermination: false
        volumePermissions: {enabled: true, image: {repository: somebody/shell}}
        autoCompactionMode: revision
        autoCompactionRetention: 200
        extraEnvVars: [{name: ETCD_QUOTA_BACKEND_BYTES, value: "2147483648"}]
        """,
        set(),
    ),
}


@pytest.mark.parametrize("parent", PARENTS)
def test_a_parent_chart_is_told_every_key_at_once_and_then_installs(helm, parent, tmp_path):
    values, keys = PARENTS[parent]
    shutil.copytree(CHART, tmp_path / "charts" / "metastore")
    dependency = {"name": "metastore", "alias": "etcd", "version": "*", "condition": "etcd.enabled"}
    manifest = {"apiVersion": "v2", "name": parent, "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(manifest))
    (tmp_path / "values.yaml").write_text(json.dumps({"etcd": {"enabled": True, **yaml.safe_load(values)}}))
    # The parents choose to run without users, but without a cluster the members' TLS must be chosen too.
    peers = {"etcd": {"auth": {"peer": {"secureTransport": False}}}}
    assert {it.split()[0].rstrip(":") for it in reasons(release(peers, helm=helm, chart=tmp_path))} == keys
    chart = release(merged(peers, {"etcd": all_set(keys, "") if keys else {}}), helm=helm, chart=tmp_path)
    assert chart.one("StatefulSet")["spec"]["replicas"] == 3
    assert chart.one("Service", "store-etcd")["spec"]["ports"][0]["port"] == 2379
