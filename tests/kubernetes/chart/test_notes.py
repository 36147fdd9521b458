"""NOTES.txt has commands for this release, and warnings about its values."""

import pytest

from kubernetes.chart.helm import VERSION, notes, release

IMAGES = f"metastore-core:{VERSION} metastore-sidecar:{VERSION}"
REGISTRY = {"image": {"registry": "registry.example.org"}}


def test_notes_say_what_to_do_next():
    text = notes(release(REGISTRY))
    for command in (
        "kubectl --namespace shop rollout status statefulset/store-metastore",
        "helm test store --namespace shop --logs",
        "http://store-metastore.shop.svc.cluster.local:2379",
        "port-forward service/store-metastore 2379:2379",
        "curl http://127.0.0.1:2381/",
    ):
        assert command in text
    assert "WARNING" not in text
    assert "Prometheus does not scrape it yet" in text


@pytest.mark.parametrize(
    ("values", "warning"),
    [
        ({}, f"kind load docker-image {IMAGES}"),
        ({}, f"k3d image import {IMAGES}"),
        ({}, f"minikube image load {IMAGES}"),
        ({"recoverFrom": "store-metastore-0"}, "Remove it when all pods are ready"),
        ({"replicaCount": 0}, "Scale it back to the previous number first"),
        ({"replicaCount": 3, "sidecar": {"readinessMode": "local"}}, "a rollout or a drain can take the quorum"),
        ({"core": {"blockCacheBytes": "257MiB"}}, "Set core.resources.limits.memory to 513Mi or more"),
        ({"persistence": {"enabled": False}}, "persistence is disabled"),
        ({"networkPolicy": {"enabled": False}}, "every pod of the cluster can read and write all keys"),
        ({"service": {"type": "LoadBalancer"}}, "every client that reaches it can read and write all keys"),
        ({"service": {"type": "NodePort"}}, "networkPolicy.clients has no ipBlock, so clients outside the cluster cannot connect"),
        ({"extraEnvVars": [{"name": "ETCD_NAME", "value": "x"}]}, "ETCD_NAME in extraEnvVars: metastore does not read variables of etcd"),
    ],
)
def test_a_risk_is_a_warning(values, warning):
    assert warning in notes(release(values))


def test_clients_outside_that_may_connect_have_no_warning():
    outside = {"service": {"type": "NodePort"}, "networkPolicy": {"clients": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}}
    assert "has no ipBlock" not in notes(release(outside))


def test_with_on_delete_there_is_no_rollout_status():
    text = notes(release({"updateStrategy": {"type": "OnDelete"}}))
    assert "rollout status" not in text
    assert "kubectl --namespace shop wait --for=condition=Ready pod/store-metastore-0 --timeout=10m" in text
