"""Backups and restores: who gets credentials and keys, the way to the store, the job that verifies, and refusals."""

import re

import pytest

from kubernetes.chart.helm import HELMS, Release, notes, reasons, release, value_set
from kubernetes.chart.restricted import breaches
from kubernetes.chart.test_values import merged

ALL = value_set("backup")
S3 = {"backup": {"url": "s3://bucket/prefix", "existingSecret": "credentials"}}
ON_VOLUME = {"backup": {"url": "file:///backup/a", "existingClaim": "backups"}}
KEY_FILE = "METASTORE_BACKUP_IDENTITY_FILE"


def job_pod(chart: Release) -> dict:
    return chart.one("CronJob")["spec"]["jobTemplate"]["spec"]["template"]


def access(chart: Release, name: str) -> dict:
    """A container's variables, its Secrets of variables, and the source of each mount."""
    pod = job_pod(chart)["spec"] if name == "verify" else chart.pod()
    container = pod["containers"][0] if name == "verify" else chart.container(name)
    volumes = {it["name"]: it for it in pod["volumes"]}
    assert len(volumes) == len(pod["volumes"]), "a volume comes twice"
    return {
        "env": {it["name"]: it.get("value") for it in container["env"]},
        "secrets": [it["secretRef"]["name"] for it in container.get("envFrom", []) if "secretRef" in it],
        "mounts": {it["mountPath"]: volumes[it["name"]] for it in container["volumeMounts"] if it["name"] != "data"},
    }


def source_of(found: dict, variable: str) -> dict:
    return found["mounts"][found["env"][variable].rpartition("/")[0]]


def added_egress(values: dict) -> list[dict]:
    usual = release().one("NetworkPolicy")["spec"]["egress"]
    return release(values).one("NetworkPolicy", "metastore")["spec"]["egress"][len(usual) :]


def test_core_has_credentials_and_the_private_key_only_for_a_restore() -> None:
    restoring, running = release(ALL), release(merged(ALL, {"restore": {"from": ""}}))
    for found in (access(restoring, "core"), access(running, "verify")):
        assert found["secrets"] == ["backup-credentials"]
        assert source_of(found, KEY_FILE)["secret"]["secretName"] == "backup-key"
    assert access(restoring, "sidecar")["secrets"] == ["backup-credentials"]
    assert "backup-key" not in str(access(restoring, "sidecar")) + str(running.pod())
    assert access(running, "core")["secrets"] == []


@pytest.mark.parametrize("values", [merged(ALL, {"restore": {"from": "", "existingClaim": "old"}}), ON_VOLUME])
def test_allow_undo_gives_core_what_the_job_has_and_the_sidecar_nothing(values: dict) -> None:
    chart = release(merged(values, {"backup": {"allowUndo": True}}))
    core, job = access(chart, "core"), access(chart, "verify")
    assert core["secrets"] == job["secrets"] and job["env"].items() <= core["env"].items()
    for path, volume in job["mounts"].items():
        assert core["mounts"][path] | {"name": ""} == volume | {"name": ""}, path
    assert "/restore" not in core["mounts"], "the claim of an earlier restore may be gone"
    assert chart.container("sidecar") == release(values).container("sidecar")


def test_allow_undo_has_no_effect_without_backups() -> None:
    assert release({"backup": {"allowUndo": True}}).pod() == release().pod()


@pytest.mark.parametrize("name", ["core", "sidecar", "verify"])
def test_each_user_of_the_store_knows_its_endpoint_and_its_ca(name: str) -> None:
    found = access(release(ALL), name)
    assert (found["env"]["AWS_ENDPOINT"], found["env"]["AWS_REGION"]) == ("https://s3.example.org:9000", "here")
    assert found["env"]["METASTORE_BACKUP_URL"] == "s3://backups/shop" and "AWS_ALLOW_HTTP" not in found["env"]
    assert source_of(found, "SSL_CERT_FILE")["configMap"]["name"] == "trusted"


def test_plain_http_is_allowed_by_the_endpoint_and_a_variable_of_theirs_wins() -> None:
    own = {"s3": {"endpoint": "http://minio", "region": "a"}, "extraEnvVars": [{"name": "AWS_REGION", "value": "b"}]}
    variables = release(merged(S3, {"backup": own})).container("sidecar")["env"]
    found = [(it["name"], it["value"]) for it in variables if it["name"] in ("AWS_ALLOW_HTTP", "AWS_REGION")]
    assert found == [("AWS_ALLOW_HTTP", "true"), ("AWS_REGION", "b")]


def test_volumes_are_mounted_where_their_urls_point() -> None:
    chart = release({**ON_VOLUME, "restore": {"from": "/restore/a.db", "token": 1, "existingClaim": "old"}})
    for name, expected in [("core", ["backups", "old"]), ("sidecar", ["backups"]), ("verify", ["backups"])]:
        mounts = access(chart, name)["mounts"]
        claims = [mounts[it]["persistentVolumeClaim"]["claimName"] for it in ("/backup", "/restore") if it in mounts]
        assert claims == expected, name


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (ON_VOLUME, []),
        (S3, [{"ports": [{"port": 443, "protocol": "TCP"}]}]),
        ({"restore": {"from": "gs://bucket/a.db", "token": "a"}}, [{"ports": [{"port": 443, "protocol": "TCP"}]}]),
        (
            merged(S3, {"backup": {"s3": {"endpoint": "http://[fd00::1]/a"}}}),
            [{"ports": [{"port": 80, "protocol": "TCP"}]}],
        ),
        (ALL, [{"ports": [{"port": 9000, "protocol": "TCP"}]}]),
        (
            {**ALL, "networkPolicy": {"objectStore": {"ports": [7], "to": [{"podSelector": {}}]}}},
            [{"ports": [{"port": 7, "protocol": "TCP"}], "to": [{"podSelector": {}}]}],
        ),
        (
            merged(S3, {"backup": {"workloadIdentity": {"provider": "azure"}}}),
            [{"ports": [{"port": 443, "protocol": "TCP"}]}],
        ),
    ],
)
def test_the_policy_lets_out_the_store_and_no_more(values: dict, expected: list[dict]) -> None:
    assert added_egress(values) == expected


@pytest.mark.parametrize("provider", ["aws", "google"])
def test_a_token_service_on_the_node_is_reached_at_its_address_only(provider: str) -> None:
    _store, *rules = added_egress(merged(S3, {"backup": {"workloadIdentity": {"provider": provider}}}))
    assert rules and all(peer["ipBlock"]["cidr"].endswith(("/32", "/128")) for rule in rules for peer in rule["to"])


@pytest.mark.parametrize("policy", ["metastore", "-verify"])
def test_eks_pod_identity_is_reached_over_ipv4_and_ipv6(policy: str) -> None:
    chart = release(merged(S3, {"backup": {"workloadIdentity": {"provider": "aws"}}}))
    agent = [{"ipBlock": {"cidr": cidr}} for cidr in ("169.254.170.23/32", "fd00:ec2::23/128")]
    rules = chart.one("NetworkPolicy", policy)["spec"]["egress"]
    assert {"ports": [{"port": 80, "protocol": "TCP"}], "to": agent} in rules


def test_a_workload_identity_gets_its_label_or_its_token() -> None:
    chart = release(merged(S3, {"backup": {"workloadIdentity": {"provider": "azure"}}}))
    for pod in (job_pod(chart), chart.one("StatefulSet")["spec"]["template"]):
        assert pod["metadata"]["labels"]["azure.workload.identity/use"] == "true"
        assert pod["spec"]["serviceAccountName"] == "store-metastore"
    chart = release(merged(S3, {"backup": {"workloadIdentity": {"provider": "aws", "audience": "sts"}}}))
    for name in ("sidecar", "verify"):
        (source,) = source_of(access(chart, name), "AWS_WEB_IDENTITY_TOKEN_FILE")["projected"]["sources"]
        assert source["serviceAccountToken"]["audience"] == "sts"


def test_the_job_is_restricted_is_no_member_and_has_a_policy_of_its_own() -> None:
    chart = release(ALL)
    pod, policy = job_pod(chart), chart.one("NetworkPolicy", "-verify")["spec"]
    labels = pod["metadata"]["labels"].items()
    assert breaches(pod["spec"]) == []
    assert not chart.one("StatefulSet")["spec"]["selector"]["matchLabels"].items() <= labels
    assert policy["podSelector"]["matchLabels"].items() <= labels and "ingress" not in policy
    assert policy["egress"][1:] == added_egress(ALL)
    assert access(release(S3), "verify")["mounts"]["/scratch"]["emptyDir"] == {"sizeLimit": "8Gi"}
    assert len(release(S3, name="x" * 53).one("CronJob")["metadata"]["name"]) <= 52


def test_alerts_follow_the_intervals_and_are_left_out_with_their_subject() -> None:
    def expressions(backup: dict) -> dict[str, str]:
        chart = release({"backup": backup, "metrics": {"prometheusRule": {"enabled": True}}})
        rules = chart.one("PrometheusRule")["spec"]["groups"][0]["rules"]
        return {it["alert"].removeprefix("MetastoreBackup"): it["expr"] for it in rules if "Backup" in it["alert"]}

    slow = expressions({"interval": "6h", "logInterval": "10m", "verify": {"maxAge": "200h"}})
    assert {name: re.findall(r"<= (\d+)", it) for name, it in slow.items()} == {
        "Stale": ["43200"],
        "LogStale": ["1800"],
        "NotVerified": ["720000"],
    }
    assert list(expressions({"logInterval": 0, "verify": {"enabled": False}})) == ["Stale"]


REFUSED = [
    ({"backup": {"url": "s3://id:hidden@bucket"}}, "backup.url is no URL of a store"),
    ({"backup": {"url": "az://container?sig=hidden"}}, "backup.url is no URL of a store"),
    ({"backup": {"url": "file:///backup"}}, "backup.url is a directory that no volume has"),
    ({"backup": {"url": "file:///backups", "existingClaim": "a"}}, "backup.url is a directory that no volume has"),
    ({**ON_VOLUME, "persistence": {"existingClaim": "backups"}}, "backup.existingClaim is the claim of the data"),
    ({"backup": {"recipients": ["AGE-SECRET-KEY-1hidden"]}}, "backup.recipients[0] is no public key"),
    (merged(S3, {"backup": {"recipients": ["age1a"]}}), "backup.recipients is set, so the job"),
    ({"backup": {"recipients": ["age1a", "none"]}}, "backup.recipients[1] is no public key"),
    ({"backup": {"s3": {"endpoint": "id:hidden@host"}}}, "backup.s3.endpoint is"),
    ({"backup": {"ca": {"existingSecret": "a", "existingConfigMap": "b"}}}, "backup.ca has"),
    ({"backup": {"workloadIdentity": {"audience": "a"}}}, "backup.workloadIdentity.audience is set"),
    ({"backup": {"extraEnvVars": [{"name": KEY_FILE, "value": "/a"}]}}, f"backup.extraEnvVars: {KEY_FILE} is set"),
    ({"restore": {"from": "s3://bucket/a"}}, "restore.from is set, and restore.token is not"),
    ({"restore": {"from": "https://host/a?sig=hidden", "token": "a"}}, "restore.from is no source"),
    ({"restore": {"from": "/restore/a.db", "token": "a"}}, "restore.from is a path that no volume has"),
    ({"restore": {"to": "yesterday"}}, 'restore.to is "yesterday": write a revision, or a time'),
    ({"restore": {"token": "a/b"}}, 'restore.token is "a/b"'),
    (
        {**ON_VOLUME, "restore": {"from": "/backup/a", "token": "a", "existingClaim": "backups"}},
        "restore.existingClaim is a claim that the pod has already",
    ),
    ({"disasterRecovery": {"enabled": True}}, "disasterRecovery.enabled: set backup.url"),
    ({"startFromSnapshot": {"enabled": True}}, "startFromSnapshot.enabled: set restore.existingClaim"),
]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("values", "sentence"), REFUSED, ids=[it[1][:45] for it in REFUSED])
def test_a_refusal_names_the_value_and_shows_no_secret(helm: str, values: dict, sentence: str) -> None:
    (reason,) = reasons(release(values, helm=helm))
    assert reason.startswith(sentence) and "hidden" not in reason


def test_the_notes_say_what_is_missing_and_what_to_remove() -> None:
    assert "Nothing backs it up yet" in notes(release())
    assert "backup.url has no credentials" in notes(release({"backup": {"url": "s3://bucket"}}))
    assert "ReadWriteMany" in notes(release({**ON_VOLUME, "replicaCount": 3}))
    said = notes(release(ALL))
    assert "--from=cronjob/store-metastore-verify" in said and "--set restore.from=" in said
    assert "no credentials" not in said


def test_a_log_that_outgrows_the_sidecar_is_a_warning() -> None:
    def said(keep: str, interval: str = "", memory: str = "128Mi") -> str:
        backup = {"url": "s3://bucket", "logInterval": interval, "keep": {"log": keep}}
        return notes(release({"backup": backup, "sidecar": {"resources": {"limits": {"memory": memory}}}}))

    assert "memory to 192Mi, and allow a restore and verify 768Mi" in said("17568h")
    assert "retention may need" in said("", "100ms")
    for fitting in (said("8784h"), said("17568h", "0"), said("17568h", memory="192Mi")):
        assert "retention may need" not in fitting


def test_encryption_is_turned_off_by_none_which_needs_no_private_key():
    chart = release(merged(S3, {"backup": {"recipients": ["none"]}}))
    assert chart.variables()["METASTORE_BACKUP_RECIPIENTS"] == "none"
