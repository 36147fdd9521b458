"""What the tests use: a `release` of the chart on the node, its `pods`, a `load` of clients, and `faults`."""
