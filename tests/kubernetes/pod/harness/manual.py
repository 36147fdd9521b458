"""Runs the manual's blocks of commands against a release."""

import shlex

from kubernetes.pod.harness.release import Release
from kubernetes.pod.node.paths import ROOT


def run(at: Release, commands: str, **variables: object) -> str:
    """Runs commands in the release's directory, in which `helm/metastore` is the chart."""
    if not (at.directory / "helm").exists():
        (at.directory / "helm").symlink_to(ROOT / "helm")
    prelude = [f"cd {at.directory}", *(f"{name}={shlex.quote(str(text))}" for name, text in variables.items())]
    return at.namespace.run("bash", "-euc", "\n".join([*prelude, commands]))
