"""An upgrade changes only what its values mean, restarts the pod only if needed, and changes no immutable field."""

import re
import shlex
import shutil
from pathlib import Path

import pytest
import yaml

from kubernetes.chart.helm import HELMS, changes, immutable_changes, release
from kubernetes.chart.samples import another
from kubernetes.chart.test_environment import CHARTS, VALUES, nested
from kubernetes.chart.test_values import merged, needs
from kubernetes.chart.values_yaml import read

BEFORE = release()
POD = "StatefulSet/store-metastore.spec.template"
RUN_FILE = "ConfigMap/store-metastore-run.data.run.env"

# Names and volumes are fixed at the install, as docs/deploy/kubernetes.md says. Kubernetes refuses to change them.
AT_INSTALL = {
    "nameOverride",
    "fullnameOverride",
    "namespaceOverride",
    "global.storageClass",
    "global.defaultStorageClass",
    "service.clusterIP",
    "persistence.enabled",
    "persistence.size",
    "persistence.claimTemplateSize",
    "persistence.storageClass",
    "persistence.accessModes",
    "persistence.annotations",
    "persistence.labels",
    "persistence.selector",
    "persistence.existingClaim",
}
OPERATIONS = (BEFORE.chart.parents[1] / "docs" / "deploy" / "kubernetes.md").read_text()
OTHERS = [value for value in read() if value.kind != "rest" and value.name not in AT_INSTALL]


def after(path: str, leaf) -> set[str]:
    return changes(BEFORE, release(nested(path, leaf)))


@pytest.mark.parametrize("value", OTHERS, ids=lambda value: value.name)
def test_no_value_touches_what_is_immutable(value):
    values = merged(needs(value.name), nested(value.name, another(value)))
    values = merged(values, {"auth": {"generateWithoutCluster": True}})
    assert immutable_changes(BEFORE, release(values)) == set()


def test_what_is_decided_at_the_install_is_said_to_be():
    said = OPERATIONS.split("Decide before the first install")[1].split("\n\nWith GitOps")[0]
    assert not [name for name in AT_INSTALL if f"`{name}`" not in said and f"`{name.removeprefix('persistence.')}`" not in said]


def test_the_rule_for_what_is_immutable_finds_something():
    for path, leaf in [("persistence.size", "9Gi"), ("fullnameOverride", "x"), ("persistence.labels", {"a": "b"})]:
        assert immutable_changes(BEFORE, release(nested(path, leaf)))


@pytest.mark.parametrize("name", [name for name, row in CHARTS["variables"].items() if row.get("into") == "run"])
def test_what_the_programs_take_over_rolls_nothing(name):
    path = CHARTS["variables"][name]["value"]
    # Traces need a way out.
    opened = {it for it in after(path, another(VALUES[path])) if it.startswith("NetworkPolicy/store-metastore.spec.egress")}
    assert after(path, another(VALUES[path])) - opened == {RUN_FILE}
    assert bool(opened) == (path == "tracing.enabled")


def test_a_log_level_of_its_own_is_in_the_sidecars_environment():
    changed = after("sidecar.logLevel", "debug")
    assert changed and all(path.startswith(f"{POD}.spec.initContainers[sidecar].env[METASTORE_LOG_LEVEL]") for path in changed)


@pytest.mark.parametrize("name", [name for name, row in CHARTS["variables"].items() if row.get("into") == "start"])
def test_any_other_setting_is_in_the_pod_template_alone(name):
    path = CHARTS["variables"][name]["value"]
    changed = after(path, another(VALUES[path]))
    assert {f"{POD}.spec.{it}.env[{name}].value" for it in ("containers[core]", "initContainers[sidecar]")} <= changed
    # An object store needs a way out, and backups a job that verifies them.
    beside = ("NetworkPolicy/", "CronJob/") if path in ("backup.url", "restore.from") else ()
    # So does a source, and `helm test` must expect a standby.
    beside += ("NetworkPolicy/", "Pod/") if path == "follow.urls" else ()
    assert all(it.startswith((POD, *beside)) for it in changed), "a pod of the earlier revision sees no change"


def test_a_new_image_changes_the_images_only():
    images = {f"{POD}.spec.containers[core].image", f"{POD}.spec.initContainers[sidecar].image"}
    assert after("image.tag", "9") == images
    assert after("sidecar.image.tag", "9") == {f"{POD}.spec.initContainers[sidecar].image"}


def test_more_memory_changes_that_only():
    changed = after("core.resources.limits.memory", "1Gi")
    assert changed == {f"{POD}.spec.containers[core].resources.limits.memory"}


def test_what_is_beside_the_pod_does_not_roll_it():
    for path, leaf in [
        ("service.type", "NodePort"),
        ("service.annotations", {"a": "b"}),
        ("networkPolicy.enabled", False),
        ("networkPolicy.clients", [{"podSelector": {"matchLabels": {"a": "b"}}}]),
        ("metrics.podMonitor.enabled", True),
        ("metrics.prometheusRule.enabled", True),
        ("metrics.dashboard.enabled", True),
        ("test.image.tag", "9"),
        ("updateStrategy.type", "OnDelete"),
        ("persistentVolumeClaimRetentionPolicy.whenDeleted", "Delete"),
    ]:
        changed = after(path, leaf)
        assert changed and not [it for it in changed if it.startswith(POD)], path


def test_a_new_version_of_the_chart_alone_rolls_nothing(tmp_path):
    chart = tmp_path / "metastore"
    shutil.copytree(BEFORE.chart, chart)
    manifest = (chart / "Chart.yaml").read_text()
    (chart / "Chart.yaml").write_text(re.sub(r"(?m)^version: .*", "version: 9.9.9+build", manifest))
    changed = changes(BEFORE, release(chart=chart))
    assert changed and all(path.endswith(".metadata.labels.helm.sh/chart") for path in changed)
    assert not [path for path in changed if path.startswith(f"{POD}.")]


def test_a_rollback_is_the_release_before():
    changed = release({"core": {"quotaBackendBytes": "1GiB"}, "sidecar": {"disk": {"warnFree": "5%"}}})
    assert changes(BEFORE, changed) == changes(changed, BEFORE) != set()


def test_an_expanded_volume_leaves_the_claim_template_alone():
    values = {"persistence": {"size": "40Gi", "claimTemplateSize": "8Gi"}}
    assert immutable_changes(BEFORE, release(values)) == set()
    assert changes(BEFORE, release(values)) == {f"{POD}.spec.containers[core].startupProbe.failureThreshold"}


@pytest.mark.parametrize("kube", ["1.29.0", "1.32.0", "1.37.0"])
def test_an_upgrade_of_the_cluster_changes_nothing(kube):
    assert changes(BEFORE, release(kube=kube)) == set()


def test_a_cluster_that_gains_native_sidecars_moves_the_container_and_nothing_immutable():
    before, after = release(kube="1.28.0"), release(kube="1.29.0")
    changed = changes(before, after)
    assert changed and all(path.startswith(f"{POD}.spec.") for path in changed)
    assert immutable_changes(before, after) == set()


RELEASED = sorted((Path(__file__).parents[2] / "released/interfaces").glob("*/values/*.yaml"))


def variables_of(text):
    return dict(word.split("=", 1) for word in shlex.split(text, comments=True))


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize("file", RELEASED, ids=lambda file: f"{file.parents[1].name}-{file.stem}")
def test_released_values_render_with_the_variables_that_they_had(file, helm):
    """`release` adds auth.enabled=false, as the upgrade notes require of values that do not choose."""
    chart = release(yaml.safe_load(file.read_text()), helm=helm)
    found = variables_of(chart.one("ConfigMap", "-run")["data"]["run.env"])
    found |= chart.variables()
    released = variables_of(file.with_suffix(".env").read_text())
    assert released and {name: found.get(name) for name in released} == released
