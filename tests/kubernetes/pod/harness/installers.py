"""The two ways to apply a release: Helm's own, and that of a GitOps tool, which renders it without `lookup`."""

import json
import time
from pathlib import Path

from kubernetes.pod.harness.namespace import Namespace
from kubernetes.pod.node.packages import KUBERNETES

MANAGER = "gitops"


def upgrade(namespace: Namespace, name: str, chart: Path, values: Path) -> None:
    # The schemas cost seconds of CPU, and apiserver/test_on_the_pod.py has the server validate the chart.
    namespace.run("helm", "upgrade", "--install", name, chart, f"--values={values}", "--disable-openapi-validation")


def render(namespace: Namespace, name: str, chart: Path, values: Path, *flags: str) -> str:
    words = ["template", name, chart, f"--values={values}", f"--kube-version={KUBERNETES}", "--skip-tests", *flags]
    return namespace.run("helm", *words)


def apply(namespace: Namespace, manifests: str) -> dict[str, dict]:
    """Returns the stored objects, without what their controllers change."""
    flags = ["--server-side", f"--field-manager={MANAGER}", "--output=json", "--show-managed-fields"]
    stored = json.loads(namespace.run("kubectl", "apply", *flags, "--filename=-", stdin=manifests))
    objects = {}
    for it in stored.get("items", [stored]):
        metadata = it.pop("metadata")
        it.pop("status", None)
        if it["kind"] == "ConfigMap" and metadata["name"].endswith("-cluster"):
            # The sidecars record the cluster id.
            it.pop("data", None)
        # The entry has the time of the last apply that changed something.
        it["applied"] = [entry for entry in metadata["managedFields"] if entry["manager"] == MANAGER]
        objects[f"{it['kind']}/{metadata['name']}"] = it
    return objects


def synchronize(namespace: Namespace, name: str, chart: Path, values: Path) -> None:
    """Renders and applies twice. The second time must change nothing."""
    first = apply(namespace, render(namespace, name, chart, values))
    # The times in `managedFields` have whole seconds.
    time.sleep(1)
    second = apply(namespace, render(namespace, name, chart, values))
    changed = [it for it in first.keys() | second.keys() if first.get(it) != second.get(it)]
    assert not changed, f"a second apply has changed {changed}"
