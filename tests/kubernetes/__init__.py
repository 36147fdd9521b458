"""Tests of the chart, of its pods on a real node, and of a Kubernetes API server as a client."""
