"""A Kubernetes namespace under the Pod Security Standard `restricted`, and its clients."""

import json
import os
from pathlib import Path

from framework.commands import command
from framework.waiting import until

from kubernetes.pod.harness.pods import Pods
from kubernetes.pod.harness.table import Step
from kubernetes.pod.node import control_plane, paths

RESTRICTED = {"pod-security.kubernetes.io/enforce": "restricted"}
COMMAND_SECONDS = 900


class Namespace:
    def __init__(self, name: str) -> None:
        self.name, self.path, self.api = name, f"/api/v1/namespaces/{name}", control_plane.client()
        self.directory = paths.HOME / "namespaces" / name
        self.directory.mkdir(parents=True)
        self.steps: list[Step] = []
        self.api.post("/api/v1/namespaces", {"metadata": {"name": name, "labels": RESTRICTED}})
        until(lambda: control_plane.accepts_pods(self.api, name), "the namespace accepts pods")
        self.pods = Pods(self.api, name)
        self.variables = os.environ | {"KUBECONFIG": str(self._kubeconfig())}

    def _kubeconfig(self) -> Path:
        content, file = json.loads(paths.KUBECONFIG.read_text()), self.directory / "kubeconfig"
        content["contexts"][0]["context"]["namespace"] = self.name
        file.touch(0o600)
        file.write_text(json.dumps(content))
        return file

    def run(self, *words: object, stdin: str = "") -> str:
        """Runs a command for which this namespace is the default one."""
        return command(*words, stdin=stdin, timeout=COMMAND_SECONDS, variables=self.variables)

    def warnings(self) -> list[str]:
        """The events of the type Warning."""
        events = self.api.get(f"{self.path}/events", fieldSelector="type=Warning")["items"]
        return [f"{it['involvedObject']['name']}: {it['reason']}: {it.get('message', '')}" for it in events]

    def report(self, lines: int = 0) -> str:
        return "".join(it.report(lines) for it in self.pods.every()) + "\n".join(["--- warnings", *self.warnings()])

    def remove(self) -> None:
        self.pods.is_done = True
        self.api.delete(self.path)
        self.api.delete(f"{self.path}/pods", gracePeriodSeconds=0)
