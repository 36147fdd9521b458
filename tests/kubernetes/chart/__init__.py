"""Renders the chart with Helm, without a cluster, and checks the objects.

The cases cover every value, Helm 3 and 4, and Kubernetes 1.28 to 1.37, and pass each rendered number to the programs'
`validate`. Where the chart depends on a metric, a message or a number of the programs, the tests ask the programs.
The gate runs the sample that conftest.py marks. Run `make test-chart`, which runs every case, after a change to helm/.
The tests require Node.js, because npm fetches Helm.
"""
