"""Checks the chart's dashboard against a real Prometheus, which scrapes the real programs under a load.

Every query is sent as Grafana would send it, and no panel may show an error or nothing. Then members fail, and the
tiles must show that. The tests require Node.js.
"""
