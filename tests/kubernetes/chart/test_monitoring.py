"""Alerts and the dashboard parse and use only series that exist. Each alert is documented, and fires when it should."""

import json
import re
import shutil
import subprocess

import promql_parser
import pytest
import yaml

from kubernetes.chart.helm import release, rendered, value_set
from kubernetes.chart.running import exported_series
from kubernetes.chart.values_yaml import CHART

ROOT = CHART.parents[1]
ALERTS = yaml.safe_load((CHART / "files" / "alerts.yaml").read_text())["alerts"]
DASHBOARD = json.loads((CHART / "files" / "dashboard.json").read_text())
OPERATIONS = (ROOT / "docs" / "operations" / "alerts.md").read_text()


def rules(values: dict | None = None) -> list[dict]:
    spec = release(value_set("monitoring") if values is None else values).one("PrometheusRule")["spec"]
    return spec["groups"][0]["rules"]


# promtool would need a minute to evaluate the default of 50 hours.
ALL = {"metrics": {"detail": "extensive", "prometheusRule": {"enabled": True}}, "backup": {"verify": {"maxAge": "3h"}}}


def series(expression: str) -> set[str]:
    """The names of the series in an expression, which must parse."""
    text = re.sub(r"\$__rate_interval|\$__interval|\$__range", "5m", expression)
    promql_parser.parse(text)
    without_strings = re.sub(r'"[^"]*"', '""', text)
    return set(re.findall(r"\b((?:etcd|metastore|grpc|process)_\w+)\s*(?=[{\[])", without_strings))


def series_of_target(target: dict) -> set[str]:
    return series(target["expr"].replace("$namespace", "n").replace("$pod", "p"))


@pytest.fixture(scope="package")
def exported(core_binary, sidecar_binary, tmp_path_factory):
    """The names of the series that the running programs export."""
    read = [series(rule["expr"]) for rule in rules(ALL)]
    read += [series_of_target(target) for panel in panels() for target in panel["targets"]]
    return exported_series(core_binary, sidecar_binary, tmp_path_factory.mktemp("series"), set().union(*read))


def test_every_alert_parses_and_reads_series_that_exist(exported):
    names = [it["alert"] for it in rules(ALL)]
    assert names == [it["alert"] for it in ALERTS]
    for rule in rules(ALL):
        read = series(rule["expr"])
        assert read, rule["alert"]
        assert not read - exported, rule["alert"]


def test_a_series_that_does_not_exist_is_noticed(exported):
    assert "etcd_server_dreams_total" not in exported
    assert "metastore_sidecar_dreams" not in exported
    assert "etcd_disk_wal_fsync_duration_seconds_bucket" in exported
    assert "metastore_sidecar_compaction_runs_total" in exported


# A collapsed row has its panels inside.
PLACED = [panel for top in DASHBOARD["panels"] for panel in (top, *top.get("panels", []))]


def panels() -> list[dict]:
    return [panel for panel in PLACED if panel["type"] != "row"]


@pytest.mark.parametrize("panel", panels(), ids=lambda panel: panel["title"])
def test_every_panel_reads_series_that_exist(panel, exported):
    for target in panel["targets"]:
        read = series_of_target(target)
        assert read and not read - exported, target["expr"]


def test_panels_do_not_overlap():
    taken = set()
    for panel in PLACED:
        at = panel["gridPos"]
        cells = {(x, y) for x in range(at["x"], at["x"] + at["w"]) for y in range(at["y"], at["y"] + at["h"])}
        assert not cells & taken and at["x"] + at["w"] <= 24, panel["title"]
        taken |= cells
    assert len({panel["id"] for panel in PLACED}) == len(PLACED)


def test_the_first_panel_lists_the_findings() -> None:
    first = min(panels(), key=lambda panel: (panel["gridPos"]["y"], panel["gridPos"]["x"]))
    assert "metastore_finding" in first["targets"][0]["expr"]


def test_the_dashboard_is_installed_as_it_is():
    data = release({"metrics": {"dashboard": {"enabled": True}}}).one("ConfigMap", "-dashboard")["data"]
    assert json.loads(data["store-metastore.json"]) == DASHBOARD


@pytest.mark.parametrize("alert", ALERTS, ids=lambda it: it["alert"])
def test_an_alert_says_what_to_do(alert):
    assert re.search(rf"^#+ {alert['alert']}$", OPERATIONS, re.M), f"docs/operations/alerts.md has no heading {alert['alert']}"
    assert alert["summary"].endswith(".") and alert["description"].endswith(".")
    assert alert["severity"] in ("critical", "warning")


def test_operations_describes_no_other_alert():
    described = re.findall(r"^#+ (Metastore\w+)$", OPERATIONS, re.M)
    assert sorted(described) == sorted(it["alert"] for it in ALERTS)


def test_the_alert_for_findings_follows_the_alerts_that_it_reads() -> None:
    *others, last = ALERTS
    assert last["alert"] == "MetastoreFinding"
    for pattern in re.findall(r'alertname=~?"([^"]+)"', last["expr"]):
        assert any(re.fullmatch(pattern, other["alert"]) for other in others), pattern


def test_the_runbook_lists_the_findings_that_other_alerts_report() -> None:
    expression = ALERTS[-1]["expr"]
    omitted = "|".join(re.findall(r'(?:kind!~|"kind", )"([^"]+)"', expression)).split("|")
    rows = re.findall(r"^\| (`.*?) \|", OPERATIONS.partition("## MetastoreFinding")[2], re.MULTILINE)
    assert sorted(re.findall(r"`(\w+)`", "".join(rows))) == sorted(omitted)


def test_rules_are_about_this_release_only():
    for rule in rules(ALL):
        selectors = re.findall(r"\{([^}]*)\}", rule["expr"])
        assert selectors, rule["alert"]
        for selector in selectors:
            # An alert about the whole cluster has no label `pod`.
            if selector.startswith('namespace="shop",alertname='):
                continue
            assert 'namespace="shop",pod=~"store-metastore-[0-9]+"' in selector, rule["alert"]


def test_rules_are_chosen_labelled_and_linked():
    found = {it.get("alert", it.get("record")): it for it in rules()}
    assert "MetastoreDiskWarn" not in found and "metastore:keys" in found
    down = found["MetastoreCoreDown"]
    assert down["labels"] == {"severity": "critical", "team": "storage"}
    assert down["annotations"]["runbook_url"] == "https://example.org/operations/alerts.md#metastorecoredown"
    basic = rules({"metrics": {"prometheusRule": {"enabled": True}}})
    assert "MetastoreGRPCRequestsSlow" not in [it["alert"] for it in basic], "not measured"


def test_a_label_of_theirs_takes_the_place_of_ours():
    values = {"metrics": {"prometheusRule": {"enabled": True, "alertLabels": {"severity": "page"}}}}
    assert {it["labels"]["severity"] for it in rules(values)} == {"page"}
    assert "severity: critical" not in rendered(release(values)), "a key that comes twice"


@pytest.mark.parametrize(("kind", "values"), [("PodMonitor", "monitoring"), ("ServiceMonitor", "service-monitor")])
def test_a_monitor_finds_the_one_target(kind, values):
    chart = release(value_set(values))
    spec = chart.one(kind)["spec"]
    selector = spec["selector"]["matchLabels"]
    endpoint = spec.get("podMetricsEndpoints", spec.get("endpoints"))[0]
    assert endpoint["path"] == "/metrics" and spec["namespaceSelector"] == {"matchNames": ["shop"]}
    # As etcd's mixin selects its series: job=~".*etcd.*".
    assert {it["targetLabel"]: it["replacement"] for it in endpoint["relabelings"]} == {"job": "etcd-store-metastore"}
    if kind == "PodMonitor":
        labels = [chart.one("StatefulSet")["spec"]["template"]["metadata"]["labels"]]
        ports = chart.container("sidecar")["ports"]
    else:
        services = [it for it in chart.objects() if it["kind"] == "Service"]
        labels = [it["metadata"]["labels"] for it in services if selector.items() <= it["metadata"]["labels"].items()]
        ports = chart.one("Service", "-headless")["spec"]["ports"]
    assert len(labels) == 1 and selector.items() <= labels[0].items()
    assert endpoint["port"] in [port["name"] for port in ports]


@pytest.fixture
def promtool():
    found = shutil.which("promtool")
    return found or pytest.skip("promtool is missing")


def test_alerts_fire_and_only_when_they_should(promtool, tmp_path):
    """Runs tests/kubernetes/chart/alerts.test.yaml with Prometheus' promtool."""
    whole = rules(ALL)
    bare = [{key: part for key, part in rule.items() if key != "annotations"} for rule in whole]
    groups = {"whole.yaml": whole}
    cases = (ROOT / "tests" / "kubernetes" / "chart" / "alerts.test.yaml").read_text()
    suite, files = yaml.safe_load(cases), []
    # Evaluating every rule in every case takes minutes. Only MetastoreFinding depends on other rules.
    for number, case in enumerate(suite["tests"]):
        asked = {test["alertname"] for test in case["alert_rule_test"]}
        groups[f"rules-{number}.yaml"] = [rule for rule in bare if asked & {rule["alert"], "MetastoreFinding"}]
        files.append(f"case-{number}.yaml")
        (tmp_path / files[-1]).write_text(yaml.safe_dump({**suite, "rule_files": [f"rules-{number}.yaml"], "tests": [case]}))
    for file, rows in groups.items():
        (tmp_path / file).write_text(yaml.safe_dump({"groups": [{"name": "metastore", "rules": rows}]}))
    for command in (["check", "rules", "whole.yaml"], ["test", "rules", *files]):
        done = subprocess.run([promtool, *command], cwd=tmp_path, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr
    tested = set(re.findall(r"alertname: (\w+)\n *exp_alerts:\n", cases))
    assert tested == {it["alert"] for it in ALERTS}, "each alert has a case in which it fires"


# For each store: the value of each prefix by level, and the prefixes that the panels must show.
USAGE = {
    "two levels": ({0: {"": 9}, 1: {"/registry/": 9}, 2: {"/registry/events/": 7, "/registry/pods/": 2}}, ["/registry/", "/registry/events/", "/registry/pods/"]),
    "one level": ({0: {"": 9}, 1: {"order/": 6, "user:": 3}}, ["order/", "user:"]),
    "mixed levels": ({0: {"": 9}, 1: {"order/": 6, "/app/": 3}, 2: {"/app/jobs/": 3}}, ["order/", "/app/", "/app/jobs/"]),
    "hidden names": ({0: {"": 9}}, []),
    "many prefixes": ({0: {"": 210}, 1: {f"{n}/": n for n in range(1, 21)}}, [f"{n}/" for n in range(11, 21)]),
}


@pytest.mark.parametrize("store", USAGE)
@pytest.mark.parametrize(("title", "factor"), [("Largest prefixes", 110), ("Writes by prefix", 1)])
def test_usage_panels_show_the_heaviest_prefixes_once_for_three_members(promtool, tmp_path, title, factor, store):
    levels, shown = USAGE[store]
    values = {prefix: value for level in levels.values() for prefix, value in level.items()}
    inputs = [
        {"series": f'metastore_usage_{name}{{namespace="n",pod="p{pod}",level="{level}",prefix="{prefix}"}}', "values": f"{value * scale}+0x5"}
        for name, scale in (("live_bytes", 100), ("history_bytes", 10), ("writes_per_second", 1))
        for pod in range(3)
        for level, prefixes in levels.items()
        for prefix, value in prefixes.items()
    ]
    total = [{"labels": "{}", "value": values[""] * factor}]
    by_prefix = [{"labels": f'{{prefix="{prefix}"}}', "value": values[prefix] * factor} for prefix in shown]
    targets = next(panel["targets"] for panel in panels() if panel["title"] == title)
    queries = [it["expr"].replace("$namespace", "n").replace("$pod", "p.").replace("$__range", "1h") for it in targets]
    cases = [{"expr": query, "eval_time": "5m", "exp_samples": samples} for query, samples in zip(queries, (total, by_prefix), strict=True)]
    (tmp_path / "cases.yaml").write_text(yaml.safe_dump({"tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": cases}]}))
    done = subprocess.run([promtool, "test", "rules", "cases.yaml"], cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


# For each quota: its used bytes, its limit of bytes, its used keys, its limit of keys, and the share that the panel must show.
QUOTAS = {
    ("/bytes/", "false"): (50, 100, 1, 10, 0.5),
    ("/bytes/", "true"): (50, 40, 1, None, 1.25),
    ("/keys/", "false"): (10, 100, 3, 4, 0.75),
    ("/only-keys/", "false"): (900, None, 1, 4, 0.25),
    ("/closed/", "false"): (0, 0, 0, 0, 0),
    ("/closed-late/", "false"): (900, 0, 1, None, 2),
}


def test_the_quota_panel_shows_the_fuller_limit_once_for_three_members(promtool, tmp_path):
    inputs = [
        {"series": f'metastore_prefix_quota_{name}{{namespace="n",pod="p{pod}",prefix="{prefix}",trial="{trial}"}}', "values": f"{value}+0x5"}
        for (prefix, trial), values in QUOTAS.items()
        for name, value in zip(("used_bytes", "limit_bytes", "used_keys", "limit_keys"), values[:-1], strict=True)
        for pod in range(3)
        if value is not None
    ]
    notes = {"false": "", "true": ',note=" (trial)"'}
    shown = [{"labels": f'{{prefix="{prefix}",trial="{trial}"{notes[trial]}}}', "value": values[-1]} for (prefix, trial), values in QUOTAS.items()]
    (target,) = next(panel["targets"] for panel in panels() if panel["title"] == "Use of prefix quotas")
    query = target["expr"].replace("$namespace", "n").replace("$pod", "p.").replace("$__range", "1h").replace("$__interval", "1m")
    cases = [{"expr": query, "eval_time": "5m", "exp_samples": shown}]
    (tmp_path / "cases.yaml").write_text(yaml.safe_dump({"tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": cases}]}))
    done = subprocess.run([promtool, "test", "rules", "cases.yaml"], cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr
