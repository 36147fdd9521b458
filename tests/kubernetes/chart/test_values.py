"""Every value has a description, a schema and an effect, and may be left empty."""

import pytest

from kubernetes.chart.helm import HELMS, changes, notes, reasons, release, rendered
from kubernetes.chart.samples import another
from kubernetes.chart.test_environment import nested
from kubernetes.chart.values_yaml import CHART, defaults_text, read, readme, schema_text

VALUES = read()
VISIBLE = [value for value in VALUES if value.kind != "rest"]

# Values that must be set for others to have an effect.
NEEDS = {
    ("auth.enabled", "auth.client.secureTransport", "auth.peer.secureTransport"): {"auth": {"certManager": {"enabled": True}, "rbac": {"create": False}}},
    "auth.rbac.create": {"auth": {"rbac": {"create": False, "existingSecret": "a"}}},
    ("auth.rbac.allowNoneAuthentication", "auth.rbac.existingSecretPasswordKey"): {"auth": {"rbac": {"existingSecret": "a"}}},
    "auth.token.type": {"auth": {"rbac": {"existingSecret": "a"}, "token": {"privateKey": {"existingSecret": "b"}}}},
    "auth.token.": {"auth": {"rbac": {"existingSecret": "a"}, "token": {"type": "jwt", "privateKey": {"existingSecret": "b"}}}},
    ("auth.certManager.", "auth.client.extraNames", "auth.client.issuerRef", "auth.peer.issuerRef"): {
        "auth": {"enabled": True, "certManager": {"enabled": True}, "rbac": {"create": False}}
    },
    ("auth.client.", "test.existingSecret"): {"auth": {"client": {"secureTransport": True, "existingSecret": "a", "caFilename": "b"}}},
    "auth.peer.": {"auth": {"peer": {"secureTransport": True, "existingSecret": "a", "caFilename": "b"}}},
    "backup.verify.maxAge": {"metrics": {"prometheusRule": {"enabled": True}}},
    "backup.workloadIdentity.audience": {"backup": {"url": "s3://a", "workloadIdentity": {"provider": "aws"}}},
    "backup.ca.filename": {"backup": {"url": "s3://a", "ca": {"existingSecret": "a"}}},
    ("backup.decryption.", "backup.recipients"): {"backup": {"url": "s3://a", "decryption": {"existingSecret": "a"}}},
    ("backup.", "networkPolicy.objectStore."): {"backup": {"url": "s3://a"}},
    "restore.": {"restore": {"from": "s3://a", "token": "a"}},
    ("follow.user", "follow.existingSecret"): {"follow": {"urls": ["https://a:1"], "user": "a", "existingSecret": "a"}},
    "follow.tls.": {"follow": {"urls": ["https://a:1"], "allowUnauthenticated": True, "tls": {"existingSecret": "a", "certFilename": "b", "certKeyFilename": "c"}}},
    "networkPolicy.source.": {"follow": {"urls": ["https://a:1"]}},
    ("pdb.", "rollout."): {"replicaCount": 5},
    "volumePermissions.": {"volumePermissions": {"enabled": True}},
    "networkPolicy.serviceMesh.namespace": {"networkPolicy": {"serviceMesh": {"type": "istio"}}},
    "nodeAffinityPreset.": {"nodeAffinityPreset": {"type": "hard", "key": "disk", "values": ["ssd"]}},
    "metrics.podMonitor.": {"metrics": {"podMonitor": {"enabled": True}}},
    "metrics.serviceMonitor.": {"metrics": {"serviceMonitor": {"enabled": True}}},
    "metrics.prometheusRule.": {"metrics": {"prometheusRule": {"enabled": True}}},
    "metrics.dashboard.": {"metrics": {"dashboard": {"enabled": True}}},
    "service.nodePorts.": {"service": {"type": "NodePort"}},
    "service.externalTrafficPolicy": {"service": {"type": "NodePort"}},
    "service.loadBalancerSourceRanges": {"service": {"type": "LoadBalancer"}},
}


def merged(one: dict, two: dict) -> dict:
    both = dict(one)
    for key, child in two.items():
        is_group = isinstance(child, dict) and isinstance(both.get(key), dict)
        both[key] = merged(both[key], child) if is_group else child
    return both


def needs(name: str) -> dict:
    base = next((values for prefix, values in NEEDS.items() if name.startswith(prefix)), {})
    return {} if name.endswith(".enabled") and not name.startswith(("auth.", "backup.", "rollout.")) else base


def test_what_is_made_of_values_yaml_is_what_it_says():
    assert (CHART / "files" / "schema.json").read_text() == schema_text(), "run helm/tools/documents"
    assert (CHART / "files" / "defaults.yaml").read_text() == defaults_text(), "run helm/tools/documents"
    assert (CHART / "README.md").read_text() == readme(), "run helm/tools/documents"


@pytest.mark.parametrize("value", VALUES, ids=lambda value: value.name)
def test_a_value_has_a_sentence(value):
    if value.kind == "rest":
        return
    assert value.sentence[0].isupper() or value.sentence.startswith("`")
    assert value.sentence.rstrip()[-1] in ".)"


@pytest.mark.parametrize("value", VISIBLE, ids=lambda value: value.name)
def test_a_value_has_an_effect(value):
    if value.name in ("allowEvenReplicaCount", "parentChartKeys", "persistentVolumeClaimRetentionPolicy.whenScaled", "nameOverride"):
        return  # two only lift a refusal, one has a single allowed value; the last is seen in every name, below
    if value.name in ("auth.generateWithoutCluster", "auth.rbac.allowNoneAuthentication", "auth.certificates.days", "auth.certificates.renewal", "auth.certManager.enabled"):
        return  # they concern refusals, or keys that differ at every render: test_auth.py
    base = needs(value.name)
    after = merged(base, nested(value.name, another(value)))
    assert changes(release(base), release(after)), f"{value.name} changes nothing"


# Groups and values.
KEYS = sorted({".".join(value.path[:depth]) for value in VISIBLE for depth in range(1, len(value.path) + 1)})
ALL_EMPTY = {key: None for key in KEYS if "." not in key}
# An empty `auth` also empties the choice that `release` makes, without which the chart does not render here.
ALL_EMPTY["auth"] = {key.split(".")[1]: None for key in KEYS if key.startswith("auth.")} | {"enabled": False}


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize("key", KEYS)
def test_a_key_left_empty_has_its_default(helm, key):
    """Helm drops the default: without the chart's own defaults, the NetworkPolicy or the claim would be missing."""
    if key in ("auth", "auth.enabled"):
        assert reasons(release(nested(key, None), helm=helm)) == reasons(release(helm=helm, is_open=False)) != []
        return
    base = {} if key.startswith(("nodeAffinityPreset.", "auth.", "backup.", "restore.", "follow.")) else needs(key)
    assert rendered(release(merged(base, nested(key, None)), helm=helm)) == rendered(release(base, helm=helm))


@pytest.mark.parametrize("helm", HELMS)
def test_all_keys_left_empty_have_their_defaults(helm):
    assert rendered(release(ALL_EMPTY, helm=helm)) == rendered(release(helm=helm))


def test_notes_know_the_defaults():
    assert notes(release(ALL_EMPTY)) == notes(release())


def below(path: str, tree) -> list[str]:
    inner = tree.items() if isinstance(tree, dict) else ()
    return [it for key, child in inner for it in (f"{path}.{key}", *below(f"{path}.{key}", child))]


# Fields of Kubernetes, and labels, inside values that have one description.
KUBERNETES = [value.name for value in VALUES if value.kind == "rest"] + [it for value in VALUES for it in below(value.name, value.default)]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize("key", KUBERNETES)
def test_a_key_of_kubernetes_left_empty_is_not_there(helm, key):
    """Kubernetes then uses its default, as OpenShift does for users."""
    base = needs(key)
    gone = changes(release(base, helm=helm), release(merged(base, nested(key, None)), helm=helm))
    *_, group, last = key.split(".")
    assert gone and all(f".{last}" in path or path.endswith(f".{group}") for path in gone)


def test_every_template_knows_the_defaults():
    for path in [*(CHART / "templates").rglob("*.yaml"), CHART / "templates" / "NOTES.txt"]:
        assert path.read_text().startswith('{{- include "metastore.prepare" . -}}\n'), path


def test_name_override():
    assert release({"nameOverride": "db"}).one("StatefulSet")["metadata"]["name"] == "store-db"


def test_an_undocumented_value_is_a_mistake():
    with pytest.raises(ValueError, match="core.secret has no sentence"):
        read("core:\n  secret: 7\n")
