"""The manual as the scenarios use it.

`steps` names its blocks, a `member` is a host on which a reader pastes them, and `procedures` puts them in the order
that the pages prescribe. `faults` takes away what a block requires, and `test_coverage` finds blocks that no scenario
runs.
"""
