"""Renders the chart with Helm, without a cluster, and checks the objects."""
