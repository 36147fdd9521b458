"""A second API server on the same store: it and the store send their traces to one collector."""

import json
import time
from pathlib import Path

from kubernetes.apiserver.control_plane import ControlPlane, free_port

TRACING = """apiVersion: apiserver.config.k8s.io/v1beta1
kind: TracingConfiguration
endpoint: {endpoint}
samplingRatePerMillion: 1000000
"""


class TracedPlane(ControlPlane):
    """`address` is one of this machine that the store reaches."""

    def __init__(self, first: ControlPlane, collector: Path, address: str):
        super().__init__(first.directory / "traced", first.programs, first.store)
        self.store_access = first.store_access
        self.collector, self.endpoint = collector, f"{address}:{free_port()}"
        self.spans = self.directory / "spans"

    def start(self) -> float:
        pipeline = {
            "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": self.endpoint}}}},
            "exporters": {"file": {"path": str(self.spans)}},
            "service": {
                "telemetry": {"metrics": {"level": "none"}},
                "pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["file"]}},
            },
        }
        begun = time.monotonic()
        self.run("collector", {"config": f"yaml:{json.dumps(pipeline)}"}, self.collector)
        self.run("kube-apiserver", self.of_api_server())
        self.until_ready("kube-apiserver", begun)
        return time.monotonic() - begun

    def of_api_server(self) -> dict:
        tracing = self.directory / "tracing.yaml"
        tracing.write_text(TRACING.format(endpoint=self.endpoint))
        return {**super().of_api_server(), "tracing-config-file": tracing}

    def way(self, first: str, last: str) -> list[str]:
        """The names of the spans from one that ends with `first` down to one called `last`; empty if no trace has both."""
        spans = {span["spanId"]: span for span in self.received()}
        for span in [span for span in spans.values() if span["name"] == last]:
            names = [last]
            while not names[0].endswith(first) and (span := spans.get(span.get("parentSpanId"))):
                names.insert(0, span["name"])
            if names[0].endswith(first):
                return names
        return []

    def received(self) -> list[dict]:
        text = self.spans.read_text() if self.spans.exists() else ""
        # The last line may be incomplete.
        batches = [json.loads(line) for line in text.splitlines(keepends=True) if line.endswith("\n")]
        return [span for batch in batches for process in batch["resourceSpans"] for scope in process["scopeSpans"] for span in scope["spans"]]
