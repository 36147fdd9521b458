"""The variables of the programs, the chart's values and its templates agree."""

import re

import pytest
import yaml

from kubernetes.chart.helm import HELMS, Release, notes, release
from kubernetes.chart.running import memory_needed_mib
from kubernetes.chart.samples import OF_KIND, another
from kubernetes.chart.values_yaml import CHART, read

ROOT = CHART.parents[1]
PAGE = (ROOT / "docs" / "reference" / "configuration.md").read_text()
CHARTS = yaml.safe_load((CHART / "files" / "environment.yaml").read_text())
VALUES = {value.name: value for value in read()}
ROWS = {name: row for name, row in CHARTS["variables"].items() if "value" in row}

# Core takes these over while it runs, and would refuse requests if it started without them.
NEEDED_AT_START = {
    "METASTORE_DISK_CAPACITY_BYTES",
    "METASTORE_MAX_REQUEST_BYTES",
    "METASTORE_MAX_TXN_OPS",
    "METASTORE_MAX_KEY_BYTES",
    "METASTORE_MAX_LEASES",
    "METASTORE_MAX_AUTH_BYTES",
}


def page_rows() -> dict[str, tuple[str, bool, str]]:
    """Variable → (section, taken over at run time, default)."""
    found, section = {}, ""
    for line in PAGE.splitlines():
        if line.startswith("## "):
            section = line[3:]
        row = re.match(r"\| `(METASTORE_\w+)`( ↻)? \| (.*?) \| (?:`(.*?)`)? ?\|", line)
        if row:
            found[row[1]] = (section, bool(row[2]), row[4] or "")
    return found


def test_every_variable_of_the_program_is_known_here_and_no_other():
    assert set(CHARTS["variables"]) == set(page_rows())


def test_a_value_is_in_the_file_exactly_where_the_programs_take_it_over():
    in_file = {name for name, row in ROWS.items() if row["into"] == "run"}
    at_run_time = {name for name, (_, is_run_time, _) in page_rows().items() if is_run_time}
    assert in_file == at_run_time & set(ROWS) - NEEDED_AT_START


def test_memory_is_judged_by_cores_own_number(core_binary, tmp_path):
    def notes_with(limit: int) -> str:
        return notes(release({"core": {"blockCacheBytes": "300MiB", "resources": {"limits": {"memory": str(limit)}}}}))

    needed = memory_needed_mib(core_binary, tmp_path, "300MiB")
    assert f"Set core.resources.limits.memory to {needed}Mi or more" in notes_with((needed << 20) - 1)
    assert "core.resources.limits.memory" not in notes_with(needed << 20)


@pytest.mark.parametrize("name", ROWS)
def test_a_value_says_its_variable_and_the_programs_default(name):
    value = VALUES[ROWS[name]["value"]]
    if name == "METASTORE_ADMIN_SOCKET" or name == "METASTORE_ADVERTISE_CLIENT_URLS":
        return  # the chart has a default of its own
    assert value.default in ("", []), f"{value.name}: empty means the program's default"
    assert f"({name}" in value.sentence
    default = page_rows()[name][2]
    assert f"`{default}`" in value.sentence or not default, f"{value.name}: the default is {default}"
    runs = "Takes effect without a restart." in value.sentence
    assert runs == (ROWS[name]["into"] == "run"), f"{value.name}: say whether a change rolls the pod"


def places(values: dict, name: str, **where) -> dict[str, str]:
    """The places where the variable is set, with its text."""
    chart = release(values, **where)
    data = {it["metadata"]["name"]: it.get("data", {}) for it in chart.objects() if it["kind"] == "ConfigMap"}
    lines = data["store-metastore-run"]["run.env"].splitlines()
    own = {"METASTORE_ADVERTISE_CLIENT_URLS"}
    sets = {
        "start": {key: text for key, text in chart.variables("sidecar").items() if chart.variables().get(key) == text},
        "run": dict(line.split("=", 1) for line in lines if "=" in line),
        "pod": {key: text for key, text in chart.variables().items() if key in own},
    }
    return {place: variables[name] for place, variables in sets.items() if name in variables}


def nested(path: str, leaf) -> dict:
    if path == "restore.from" and leaf:
        return {"restore": {"from": leaf, "token": "a"}}  # it is refused alone
    for key in reversed(path.split(".")):
        leaf = {key: leaf}
    return leaf


@pytest.mark.parametrize("name", ROWS)
def test_a_value_reaches_its_variable_and_only_where_it_belongs(name):
    row = ROWS[name]
    sample = another(VALUES[row["value"]])
    assert places(nested(row["value"], sample), name) == {row["into"]: text_of(sample)}


def text_of(sample) -> str:
    """A sample as the programs take it."""
    if sample == OF_KIND["quotas"]:
        return "/seven/=7keys"
    if isinstance(sample, list):
        return ",".join(f"{it['method']}={it['qps']}" if isinstance(it, dict) else it for it in sample)
    return str(sample).lower() if isinstance(sample, bool) else str(sample)


LIMITS = [
    ({"method": "/etcdserverpb.KV/Put", "qps": 5000, "burst": 10000}, "/etcdserverpb.KV/Put=5000/10000"),
    ({"class": "write", "qps": 1000000, "perClient": True}, "client:write=1000000"),
    ({"class": "read", "bytesPerSecond": "64MiB", "burst": "1GiB", "perClient": False}, "read=64MiB/1GiB"),
    # A rate without a unit would be one of calls.
    ({"class": "all", "bytesPerSecond": 67108864, "burst": "134217728"}, "all=67108864B/134217728B"),
]


@pytest.mark.parametrize("helm", HELMS)
def test_a_limit_is_written_as_the_programs_take_it(helm):
    values = {"rateLimits": [limit for limit, _ in LIMITS], "rateLimitExempt": ["10.0.0.0/8", "::1"]}
    assert places(values, "METASTORE_RATE_LIMITS", helm=helm) == {"run": ",".join(text for _, text in LIMITS)}
    assert places(values, "METASTORE_RATE_LIMIT_EXEMPT", helm=helm) == {"run": "10.0.0.0/8,::1"}


QUOTAS = [
    (
        [{"prefix": "/registry/events/", "bytes": "512MiB", "keys": 2000000}, {"prefix": "/jobs/", "keys": 1000}],
        "/registry/events/=512MiB/2000000keys,/jobs/=1000keys",
    ),
    # The programs refuse a number without a unit, and 0 is a limit.
    ([{"prefix": "a", "bytes": 67108864}, {"prefix": "b", "bytes": 0, "keys": 0}], "a=67108864B,b=0B/0keys"),
    ([{"prefix": "a", "bytes": "", "keys": 1}, {"prefix": "b", "bytes": " 7 ", "keys": None}], "a=1keys,b=7B"),
    ([{"prefix": " a,b=c\"'", "keys": 1}], r"'\x20a\x2cb\x3dc\x22\x27=1keys'"),
    ([{"prefix": r"#$a`é\\,\xff", "keys": 1}], r"'#$a`é\\\x2c\xff=1keys'"),
]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("quotas", "written"), QUOTAS, ids=range(len(QUOTAS)))
def test_a_quota_is_written_as_the_programs_take_it(helm, quotas, written):
    values = {"prefixQuotas": quotas, "prefixQuotasTrial": quotas}
    for name in ("METASTORE_PREFIX_QUOTAS", "METASTORE_PREFIX_QUOTAS_TRIAL"):
        assert places(values, name, helm=helm) == {"run": written}


@pytest.mark.parametrize("number", [1572865, 10000000, 4294967295, 0])
def test_whole_numbers_stay_whole(number):
    assert places({"core": {"quotaBackendBytes": number}}, "METASTORE_QUOTA_BACKEND_BYTES") == {"run": str(number)}


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize("given", [2**63 - 1, str(2**63 - 1)])
def test_the_largest_number_stays_itself(helm, given):
    """Helm reads it as a float, which is one more."""
    for name, place in [("METASTORE_KEEP_REVISIONS", "run"), ("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "start")]:
        assert places(nested(ROWS[name]["value"], given), name, helm=helm) == {place: str(2**63 - 1)}


def test_what_is_off_is_not_what_is_not_set():
    assert places({"sidecar": {"compaction": {"enabled": False}}}, "METASTORE_AUTO_COMPACT") == {"run": "false"}
    assert places({}, "METASTORE_AUTO_COMPACT") == {}


@pytest.mark.parametrize(
    "values",
    [
        {"autoCompactionRetention": 0},
        {"autoCompactionRetention": "0"},
        {"extraEnvVars": [{"name": "ETCD_AUTO_COMPACTION_RETENTION", "value": "0"}]},
    ],
)
def test_a_retention_of_zero_reaches_the_sidecar_and_nothing_overrides_it(values):
    assert places(values, "METASTORE_AUTO_COMPACTION_RETENTION") == {"run": "0"}
    assert places(values, "METASTORE_AUTO_COMPACT") == {}


def test_the_sidecars_log_level_is_its_own():
    chart = release({"logLevel": "warn", "sidecar": {"logLevel": "debug"}})
    assert "METASTORE_LOG_LEVEL=warn" in chart.one("ConfigMap", "-run")["data"]["run.env"]
    assert environment(chart, "sidecar", {})["METASTORE_LOG_LEVEL"] == "debug"
    assert "METASTORE_LOG_LEVEL" not in environment(chart, "core", {}), "core could not take another over"


@pytest.mark.parametrize(("values", "expected"), [
    ({}, {}),
    ({"persistence": {"sharedFilesystem": True, "size": "10G"}}, {"start": "10000000000"}),
])
def test_a_shared_file_system_is_counted_by_the_members_share(values, expected):
    assert places(values, "METASTORE_DISK_CAPACITY_BYTES") == expected


# From Kubernetes' documentation and its parser.
QUANTITIES = {
    10**9: [1e9, 10**9, "1e9", "1E9", "1e+9", "10e8", "1000000e3", "1G", "1000M", "1000000k", "1000000000000m", "+1G", "1.G", ".001T"],
    3 * 2**29: ["1.5Gi", "1536Mi", "1610612736", 1610612736.0],
    2**33: ["8Gi", "8589934592", "8589934591001m", "8589934592000000u", "8589934592000000000n"],
    10**18: ["1E", "1000P", 1e18],
    2**60: ["1Ei", "1024Pi"],
    2**63 - 1: [2**63 - 1, "9223372036854775807", "8Ei", "9223372036.854775807G", "99E", "1e99"],
}


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("size", "number"), [(it, number) for number, every in QUANTITIES.items() for it in every], ids=str)
def test_a_size_is_any_quantity_of_kubernetes(helm, size, number):
    """As in Kubernetes, a fraction is rounded up, and a number that is too large becomes the largest one."""
    chart = release({"persistence": {"sharedFilesystem": True, "size": size}}, helm=helm)
    assert chart.variables()["METASTORE_DISK_CAPACITY_BYTES"] == str(number)
    claim = chart.one("StatefulSet")["spec"]["volumeClaimTemplates"][0]["spec"]
    assert claim["resources"]["requests"]["storage"] == (size if isinstance(size, str) else str(number))
    assert chart.container("core")["startupProbe"]["failureThreshold"] == max(600, min(60 * (number >> 30), 2**31 - 1))


def test_both_containers_start_with_the_same_variables():
    chart = release({"extraEnvVars": [{"name": "TZ", "value": "UTC"}], "extraEnvVarsCM": "a", "extraEnvVarsSecret": "b",
                     "core": {"extraEnvVars": [{"name": "RUST_BACKTRACE", "value": "1"}]}})
    core, sidecar = chart.container("core"), chart.container("sidecar")
    ours, theirs = sidecar["envFrom"][0], {"configMapRef": {"name": "a"}}
    assert chart.variables() == release().variables() | {"TZ": "UTC", "RUST_BACKTRACE": "1"}
    assert sidecar["envFrom"] == [ours, theirs, {"secretRef": {"name": "b"}}], "of two that are loaded the later wins"
    assert core["envFrom"] == sidecar["envFrom"]
    names = [{it["name"] for it in one["env"]} for one in (core, sidecar)]
    assert "TZ" in names[0] & names[1]
    assert "RUST_BACKTRACE" in names[0] - names[1]
    assert "METASTORE_ENV_FILE" in names[1] - names[0]


def environment(chart: Release, container: str, theirs: dict[str, str]) -> dict[str, str]:
    """The environment as Kubernetes makes it: a later source overrides an earlier one, and `env` overrides all."""
    found = {}
    for source in chart.container(container).get("envFrom", []):
        name = source["configMapRef"]["name"]
        found |= theirs if name == "theirs" else chart.by_id()[f"ConfigMap/{name}"].get("data", {})
    return found | {it["name"]: it.get("value", "") for it in chart.container(container)["env"]}


def test_a_variable_in_a_configmap_of_theirs_wins_but_for_what_is_said_to_be_the_pods_own():
    theirs = dict.fromkeys(CHARTS["variables"], "theirs")
    lost = set()
    for row in ROWS.values():
        chart = release({"extraEnvVarsCM": "theirs", **nested(row["value"], another(VALUES[row["value"]]))})
        every = environment(chart, "core", theirs).items() | environment(chart, "sidecar", theirs).items()
        lost |= {name for name, text in every if text != "theirs" and name in theirs}
    said = VALUES["extraEnvVarsCM"].sentence.split("the pod's own")[1]
    assert lost == set(re.findall("`(METASTORE_\\w+)`", said))


@pytest.mark.parametrize("container", ["core", "sidecar"])
def test_a_containers_own_variable_takes_the_place_of_everybodys(container):
    """Helm 4 refuses a name that occurs twice."""
    ours = [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]
    chart = release({"extraEnvVars": ours, "extraEnvVarsCM": "theirs", container: {"extraEnvVars": [{"name": "A", "value": "$(B)"}, {"name": "C", "value": None}]}})
    extra = {name: [it["name"] for it in chart.container(name)["env"] if not it["name"].startswith(("METASTORE_", "POD_"))] for name in ("core", "sidecar")}
    assert extra.pop(container) == ["B", "A", "C"]
    assert list(extra.values()) == [["A", "B"]]
    assert environment(chart, container, {"A": "theirs"})["A"] == "$(B)"


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("text", "written"), [
    ("shop\n", "shop"),
    ("shop #1", "'shop #1'"),
    ('~$a; "b" \\', """'~$a; "b" \\'"""),
    ('it\'s $a "b" \\ `c`', r'''"it's \$a \"b\" \\ \`c\`"'''),
])
def test_a_text_keeps_its_meaning_in_the_file(helm, text, written):
    assert places({"tracing": {"serviceName": text}}, "METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME", helm=helm) == {"run": written}


def test_a_public_depth_of_zero_reaches_core_at_its_start():
    assert places({"core": {"usagePublicDepth": 0}}, "METASTORE_USAGE_PUBLIC_DEPTH") == {"start": "0"}
