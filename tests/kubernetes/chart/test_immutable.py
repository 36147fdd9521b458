"""Where `lookup` works, the chart refuses an upgrade that Kubernetes would refuse after the Services have changed."""

from pathlib import Path

import pytest

from kubernetes.chart.helm import HELMS, reasons, release
from kubernetes.chart.stage import merged
from kubernetes.chart.test_quorum import NAME, THREE, in_cluster

pytestmark = pytest.mark.parametrize("helm", HELMS)

PROCEDURE = "docs/deploy/bitnami.md#replace-a-dependency"
COMPONENT = "app.kubernetes.io/component"
# What `alias: etcd` does to the names and labels.
AS_ETCD = {**THREE, "nameOverride": "etcd"}
OF_ETCD = {"app.kubernetes.io/name": "etcd", "app.kubernetes.io/instance": "store"}


def stateful_set(values: dict, **spec: object) -> dict:
    found = release(values).one("StatefulSet")
    return {**found, "spec": found["spec"] | spec}


def claim(ordinal: int, labels: dict) -> dict:
    return {"kind": "PersistentVolumeClaim", "metadata": {"name": f"data-store-etcd-{ordinal}", "labels": labels}}


@pytest.mark.parametrize(
    "spec",
    [
        {"selector": {"matchLabels": {**OF_ETCD, COMPONENT: "etcd"}}},
        {"selector": {"matchLabels": OF_ETCD}},
        {"selector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]}},
        {"serviceName": "other"},
        {"podManagementPolicy": "OrderedReady"},
    ],
    ids=["Bitnami 12", "earlier Bitnami", "expressions", "serviceName", "podManagementPolicy"],
)
def test_the_stateful_set_of_another_chart_is_the_only_reason(helm: str, spec: dict, tmp_path: Path) -> None:
    theirs = stateful_set({**AS_ETCD, "persistence": {"size": "3Gi"}}, **spec)
    chart = in_cluster(tmp_path, [theirs, claim(0, {COMPONENT: "etcd"})])
    (reason,) = reasons(release(AS_ETCD, helm=helm, chart=chart))
    assert reason.startswith("the StatefulSet store-etcd exists") and PROCEDURE in reason


def test_the_name_in_the_selector_cannot_change(helm: str, tmp_path: Path) -> None:
    chart = in_cluster(tmp_path, [stateful_set({})])
    (reason,) = reasons(release({"fullnameOverride": NAME, "nameOverride": "other"}, helm=helm, chart=chart))
    assert reason.startswith("nameOverride has changed") and reason.endswith("set it to metastore")


CHANGES = [
    ({"storageClass": "fast"}, "persistence.storageClass is"),
    ({"storageClass": "-"}, "persistence.storageClass is"),
    ({"accessModes": ["ReadWriteOncePod"]}, "persistence.accessModes is"),
    ({"labels": {"a": "b"}}, "persistence.labels is"),
    ({"annotations": {"a": "b"}}, "persistence.annotations is"),
    ({"selector": {"matchLabels": {"a": "b"}}}, "persistence.selector is"),
    ({"enabled": False}, "persistence.enabled or persistence.existingClaim has changed"),
    ({"existingClaim": "mine"}, "persistence.enabled or persistence.existingClaim has changed"),
]


@pytest.mark.parametrize(("persistence", "sentence"), CHANGES, ids=[str(it[0]) for it in CHANGES])
def test_the_claim_template_cannot_change(helm: str, persistence: dict, sentence: str, tmp_path: Path) -> None:
    changed = {"persistence": persistence}
    for name, before, after in (("set", {}, changed), ("removed", changed, {})):
        chart = in_cluster(tmp_path / name, [stateful_set(before)])
        (reason,) = reasons(release(after, helm=helm, chart=chart))
        assert reason.startswith(sentence)
        assert reasons(release(before, helm=helm, chart=chart)) == []


def test_a_global_storage_class_is_refused_with_a_value_that_overrides_it(helm: str, tmp_path: Path) -> None:
    chart = in_cluster(tmp_path, [stateful_set({"global": {"defaultStorageClass": "slow"}})])
    fast = {"global": {"defaultStorageClass": "fast"}}
    (reason,) = reasons(release(fast, helm=helm, chart=chart))
    assert reason.startswith('persistence.storageClass is "fast"') and 'set it to "slow"' in reason
    assert reasons(release({**fast, "persistence": {"storageClass": "slow"}}, helm=helm, chart=chart)) == []


def test_empty_fields_that_the_api_server_drops_are_no_change(helm: str, tmp_path: Path) -> None:
    exists = {"key": "a", "operator": "Exists"}
    chart = in_cluster(tmp_path, [stateful_set({"persistence": {"selector": {"matchExpressions": [exists]}}})])
    selector = {"matchLabels": {}, "matchExpressions": [{**exists, "values": []}]}
    assert reasons(release({"persistence": {"selector": selector}}, helm=helm, chart=chart)) == []


def test_the_common_labels_of_a_post_renderer_are_no_change(helm: str, tmp_path: Path) -> None:
    labels = {"team": "a"}
    stored = merged(stateful_set({"persistence": {"labels": labels}}), {"spec": {"selector": {"matchLabels": labels}}})
    assert reasons(release(helm=helm, chart=in_cluster(tmp_path, [stored]))) == []


def test_a_new_stateful_set_does_not_get_etcds_claims(helm: str, tmp_path: Path) -> None:
    chart = in_cluster(tmp_path, [claim(it, {**OF_ETCD, COMPONENT: "etcd"}) for it in (1, 2, 3)])
    (reason,) = reasons(release(AS_ETCD, helm=helm, chart=chart))
    assert "etcd's claims (data-store-etcd-1, data-store-etcd-2)" in reason and PROCEDURE in reason
    assert reasons(release({**AS_ETCD, "persistence": {"enabled": False}}, helm=helm, chart=chart)) == []


def test_a_new_stateful_set_gets_its_own_claims_and_those_of_an_operator(helm: str, tmp_path: Path) -> None:
    claims = [claim(0, {**OF_ETCD, COMPONENT: "member"}), claim(1, OF_ETCD), claim(2, {})]
    assert reasons(release(AS_ETCD, helm=helm, chart=in_cluster(tmp_path, claims))) == []
