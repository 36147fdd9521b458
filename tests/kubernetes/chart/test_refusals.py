"""The chart refuses at the install what only it can see: replicas, memory, times, its own variables, Bitnami's values."""

import subprocess

import pytest

from kubernetes.chart.helm import HELMS, Refused, reasons, release, rendered
from kubernetes.chart.test_environment import ROWS, nested
from kubernetes.chart.values_yaml import CHART, read

REFUSED = [
    ({"replicaCuont": 3}, "replicaCuont: this chart has no such value; did you mean replicaCount?"),
    ({"core": {"colour": 1}}, "core.colour: this chart has no such value; remove it, or list it in parentChartKeys"),
    ({"replicaCount": "three"}, 'replicaCount is "three": write a whole number from 0'),
    ({"replicaCount": 1.5}, "replicaCount is 1.5: write a whole number from 0"),
    ({"service": 5}, "service is 5: write a map"),
    ({"tolerations": [None]}, "tolerations[0] is null: write a map"),
    ({"rateLimitWait": 5}, "rateLimitWait is 5: write a duration with a unit"),
    ({"core": {"quotaBackendBytes": "lots"}}, 'core.quotaBackendBytes is "lots": write a number or a size'),
    ({"core": {"heartbeatInterval": 500}}, "core.electionTimeout is 1000ms: write at least 5 times core.heartbeatInterval"),
    ({"sidecar": {"observeInterval": "2s"}}, "sidecar.observationMaxAge is 2500ms: write at least 2 times"),
    ({"containerPorts": {"client": 2380}}, "containerPorts has client 2380, peer 2380 and sidecar 2381"),
    ({"nodeAffinityPreset": {"type": "hard"}}, "nodeAffinityPreset.type is set, but selects no nodes"),
    (
        {"core": {"blockCacheBytes": "321MiB"}},
        "core.resources.limits.memory is 512Mi: core may need core.blockCacheBytes and 256 MiB, together 577 MiB",
    ),
    *(
        ({"core": {"resources": {"limits": {"memory": memory}}}}, f"core.resources.limits.memory is {text}: core may need")
        for memory, text in (("100Mi", "100Mi"), (1e8, "100000000"))
    ),
    ({"core": {"blockCacheBytes": "9999999TiB"}}, "core.resources.limits.memory is 512Mi: core may need"),
    *(
        (
            {"core": {"shutdownGrace": text}},
            f"terminationGracePeriodSeconds is 60: core.preStopSeconds, core.shutdownGrace and 5 s for the last sync take {seconds};",
        )
        for text, seconds in (("1m 30s", 100), ("2 min", 130), ("1d", 86410), ("90000ms", 100))
    ),
    (
        {"persistence": {"existingClaim": "mine", "enabled": False}},
        "persistence.existingClaim is mine, but persistence.enabled is false: the claim would not be used",
    ),
    (
        {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}},
        "persistentVolumeClaimRetentionPolicy.whenScaled is Delete: scaling to 0, as for a repair, would delete the data; set it to Retain",
    ),
    (
        {"metrics": {"podMonitor": {"enabled": True}, "serviceMonitor": {"enabled": True}}},
        "metrics.podMonitor and metrics.serviceMonitor are both enabled: Prometheus would store each series twice",
    ),
    (
        {"terminationGracePeriodSeconds": 19, "sidecar": {"shutdownGrace": "5s"}},
        "terminationGracePeriodSeconds is 19: core.preStopSeconds, core.shutdownGrace and 5 s for the last sync take 20",
    ),
    *(
        ({"core": {"shutdownGrace": grace}}, "terminationGracePeriodSeconds is 60: core.preStopSeconds, core.shutdownGrace and 5 s for the last sync take 70")
        for grace in ("1m", "0.5m30000ms")
    ),
    (
        {"sidecar": {"shutdownGrace": "60s"}},
        "sidecar.shutdownGrace is not below terminationGracePeriodSeconds, which is 60: the sidecar would be killed",
    ),
    (
        {"core": {"liveness": "sidecar", "livenessProbe": {"failureThreshold": 8}}},
        "core.liveness is sidecar and core.livenessProbe allows 80 s: core would be killed when the sidecar restarts a few times",
    ),
    *(
        ({"rateLimits": [{"method": "Put", "qps": 1}, limit]}, f"rateLimits: limit 2 has {wrong}")
        for limit, wrong in (
            ({"qps": 1}, "neither method nor class: set one of them for its calls"),
            ({"method": "Put", "class": "all", "qps": 1}, "method and class: set one of them for its calls"),
            ({"method": "Put", "burst": 1}, "neither qps nor bytesPerSecond: set one of them for its rate"),
            ({"class": "all", "qps": 1, "bytesPerSecond": 1024}, "qps and bytesPerSecond: set one of them for its rate"),
        )
    ),
    ({"prefixQuotas": [{"prefix": "a", "keys": 0}, {"prefix": "b=", "bytes": ""}]}, "prefixQuotas: quota 2 has neither bytes nor keys"),
    ({"prefixQuotasTrial": [{"prefix": it, "keys": 1} for it in ("/a/", "/b/", "/a/")]}, "prefixQuotasTrial: the prefix /a/ has two quotas"),
    ({"prefixQuotas": [{"prefix": f"/{it}/", "keys": 1} for it in range(257)]}, "prefixQuotas has 257 quotas: write at most 256"),
    ({"rateLimits": [{"method": f"Put{it}", "qps": 1} for it in range(65)]}, "rateLimits has 65 limits: write at most 64"),
    ({"rateLimits": [{"method": "Put", "qps": 1}, {"method": "KV/Put", "qps": 2}]}, "rateLimits: limits 1 and 2 both set qps for Put"),
    ({"rateLimits": [{"class": "watch", "bytesPerSecond": "1MiB"}]}, "rateLimits[0].bytesPerSecond is set, but the bytes of watches"),
    ({"sidecar": {"livenessWindow": "2500ms"}}, "sidecar.livenessWindow is 2500ms: write more than sidecar.observationMaxAge"),
    ({"persistence": {"sharedFilesystem": True, "size": "128Mi"}}, "core.ballastBytes is 128MiB, and persistence.size is only 128Mi"),
    ({"tracing": {"samplingRate": 1.0}}, "tracing.samplingRate is 1: write 100% for all calls"),
    ({"persistence": {"size": "500m"}}, 'persistence.size is "500m": write 500M or 500Mi'),
    ({"sidecar": {"resources": {"limits": {"memory": "128m"}}}}, 'sidecar.resources.limits.memory is "128m": write 128M or 128Mi'),
    (
        {"sidecar": {"extraEnvVars": [{"name": "METASTORE_KEEP_REVISIONS", "value": "7"}]}},
        "sidecar.extraEnvVars: METASTORE_KEEP_REVISIONS is set by the chart: set sidecar.compaction.keepRevisions instead",
    ),
    (
        {"extraEnvVars": [{"name": "METASTORE_DISK_LOW_FREE", "value": "5%"}]},
        "extraEnvVars: metastore has no variable METASTORE_DISK_LOW_FREE, so the pods would not start: remove it",
    ),
    ({"sidecar": {"disk": {"guard": False}}}, "sidecar.disk.guard: this chart has no such value; remove it"),
    (
        {"core": {"extraEnvVars": [{"name": "METASTORE_NAME", "value": "x"}]}},
        "core.extraEnvVars: METASTORE_NAME is set by the chart: it is the name of the pod",
    ),
    (
        {"adminSocket": "/var/lib/metastore/data/admin.sock"},
        "adminSocket is /var/lib/metastore/data/admin.sock, inside persistence.mountPath: its volume would hide the data",
    ),
    # Of Bitnami's chart.
    ({"auth": {"rbac": {"allowNoneAuthentication": False}}}, "auth.rbac.allowNoneAuthentication is false, but there are no users"),
    ({"image": {"repository": "bitnami/etcd"}}, "image.repository: moved to core.image.repository"),
]

# Refused by files/schema.json.
TYPOS = [
    ({"replicaCuont": 1}, "replicaCuont"),
    ({"core": {"quotaBackendByte": 1}}, "quotaBackendByte"),
    ({"sidecar": {"compaction": {"keepRevision": 1}}}, "keepRevision"),
    ({"sidecar": {"disk": {"warnfree": "7%"}}}, "warnfree"),
    ({"service": {"ports": {"clients": 1}}}, "clients"),
    ({"service": {"headless": {"annotation": {}}}}, "annotation"),
    ({"persistence": {"storageclass": "x"}}, "storageclass"),
    ({"persistentVolumeClaimRetentionPolicy": {"whenScale": "Retain"}}, "whenScale"),
    ({"metrics": {"podMonitor": {"intervall": "1s"}}}, "intervall"),
    ({"core": {"resources": {"limit": {}}}}, "limit"),
    ({"core": {"liveness": "http"}}, "liveness"),
    ({"sidecar": {"native": "maybe"}}, "native"),
    ({"logLevel": "verbose"}, "logLevel"),
    ({"rateLimits": [{"method": "Put", "rps": 1}]}, "rps"),
    ({"rateLimits": [{"method": "Put,Range", "qps": 1}]}, "method"),
    ({"rateLimitsTrial": [{"class": "reads", "qps": 1}]}, "class"),
    ({"rateLimitsTrial": [{"class": "read", "qps": 0}]}, "qps"),
    ({"prefixQuotas": ["/a/=1keys"]}, "prefixQuotas[0]"),
    ({"prefixQuotas": [{"prefix": "", "keys": 1}]}, "prefixQuotas[0]"),
    *(({"prefixQuotas": [{"prefix": prefix, "keys": 1}]}, "[0].prefix") for prefix in ("/a/*", "a\\", "a\\x2", "a\nMETASTORE_NAME=b", 7)),
    ({"prefixQuotas": [{"prefix": "a", "size": "1MiB"}]}, "[0].size"),
    ({"prefixQuotasTrial": [{"prefix": "a", "bytes": "1MiB,b=1MiB"}]}, "[0].bytes"),
    ({"prefixQuotasTrial": [{"prefix": "a", "keys": -1}]}, "[0].keys"),
    *(({"persistence": {"size": size}}, "size") for size in ("", "8GiB", "8gi", "-1Gi", "1e", "1Ee3", "1.5.5", ".", "0x10", "8 Gi", 0)),
    ({"containerPorts": {"client": 70000}}, "client"),
    # To Kubernetes 0 means its default, which is 3.
    ({"core": {"startupProbe": {"failureThreshold": 0}}}, "failureThreshold"),
    ({"adminSocket": "admin.sock"}, "adminSocket"),
    ({"core": {"image": {"digest": "sha256:123"}}}, "digest"),
    ({"extraEnvVars": [{"nam": "A"}]}, "extraEnvVars"),
    ({"commonLabels": {"a": 1}}, "commonLabels"),
    ({"clusterDomain": "a/b"}, "clusterDomain"),
    ({"image": {"pullSecrets": [{"nam": "a"}]}}, "pullSecrets"),
    ({"metrics": {"podMonitor": {"interval": "10us"}}}, "interval"),
]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("values", "sentence"), REFUSED, ids=[it[1][:60] for it in REFUSED])
def test_a_refusal_says_what_to_do(helm, values, sentence):
    with pytest.raises(Refused) as refused:
        rendered(release(values, helm=helm))
    lines = [line for line in str(refused.value).splitlines() if line.startswith("- ")]
    assert len(lines) == 1 and lines[0].startswith(f"- {sentence}"), refused.value


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("values", "name"), TYPOS, ids=[it[1] for it in TYPOS])
def test_a_typo_is_refused_by_name(helm, values, name):
    assert name in reasons(release(values, helm=helm))[0].split(":")[0]


@pytest.mark.parametrize("value", [it for it in read() if it.kind != "rest"], ids=lambda value: value.name)
def test_a_value_of_the_wrong_type_is_refused_by_name(value):
    wrong = {"a": 1} if isinstance(value.default, list) else [1]
    assert [it.split()[0] for it in reasons(release(nested(value.name, wrong)))] == [value.name]


@pytest.mark.parametrize("helm", HELMS)
def test_lint_fails_for_refused_values(helm):
    done = subprocess.run([helm, "lint", str(CHART), "--set", "replicaCuont=3"], capture_output=True, text=True, timeout=60)
    assert done.returncode != 0 and "the values are refused" in done.stdout


@pytest.mark.parametrize("helm", HELMS)
def test_all_reasons_come_at_once(helm):
    values = {
        "replicaCount": 2,
        "core": {"blockCacheBytes": "1GiB", "extraEnvVars": [{"name": "METASTORE_NAME"}]},
        "resourcesPreset": "micro",
        "logLevle": "debug",
        "minReadySeconds": "soon",
        "terminationGracePeriodSeconds": 6,
    }
    with pytest.raises(Refused) as refused:
        rendered(release(values, helm=helm))
    lines = [line for line in str(refused.value).splitlines() if line.startswith("- ")]
    assert [line.split()[1] for line in lines] == [
        "logLevle:",
        "minReadySeconds",
        "resourcesPreset:",
        "replicaCount",
        "terminationGracePeriodSeconds",
        "sidecar.shutdownGrace",
        "core.resources.limits.memory",
        "core.extraEnvVars:",
    ]


def test_every_variable_that_has_a_value_is_refused_in_extra_env_vars():
    found = reasons(release({"extraEnvVars": [{"name": name, "value": "1"} for name in ROWS]}))
    assert found == [f"extraEnvVars: {name} is set by the chart: set {row['value']} instead" for name, row in ROWS.items()]


def test_a_cluster_without_native_sidecars_is_named():
    with pytest.raises(Refused, match="sidecar.native is true: Kubernetes v?1.28.0 has no native sidecars"):
        rendered(release({"sidecar": {"native": True}}, kube="1.28.0"))


def test_a_cluster_that_is_too_old_is_refused():
    with pytest.raises(Refused, match="1.28"):
        rendered(release(kube="1.27.9"))


ALLOWED = [
    {"core": {"blockCacheBytes": "256MiB"}},
    {"core": {"resources": {"limits": {"memory": "0"}}}},
    *({"core": {"resources": {"limits": {"memory": it}}}} for it in (335544320, 4e8, "335544319001m", ".3125Gi", "4e8", "1E")),
    {"core": {"resources": {"limits": None}}},
    {"core": {"shutdownGrace": "50s"}},
    {"core": {"shutdownGrace": 0}, "terminationGracePeriodSeconds": 26},
    {"core": {"liveness": "sidecar", "livenessProbe": {"failureThreshold": 9}}},
    {"extraEnvVars": [{"name": "METASTORE_WAL_DIR", "value": "/x"}, {"name": "ETCD_NAME", "value": "x"}]},
    {"prefixQuotas": [{"prefix": it, "keys": 1} for it in ("/a/b/", "/a/", "/a/b/c/")]},
    {"rateLimits": [{"class": "all", "qps": 1}, {"class": "all", "qps": 1, "perClient": True}, {"class": "all", "bytesPerSecond": "1M"}]},
    # A null field that is not the rest of a number.
    {"core": {"gone": None}, "podLabels": {"2fa": None}},
    # Sizes and durations as the programs take them.
    {"core": {"quotaBackendBytes": "8G", "electionTimeout": "0.5m"}, "sidecar": {"disk": {"warnFree": 600000000}}},
    # Of Bitnami's chart: switched off, or true of this chart in any case.
    {"auth": {"rbac": {"create": False, "allowNoneAuthentication": True}}, "metrics": {"enabled": True}, "pdb": {"create": True}},
]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize("values", ALLOWED, ids=str)
def test_what_works_is_allowed(helm, values):
    assert release(values, helm=helm).objects()
