"""The manual as the scenarios use it.

`steps` names its blocks, a `member` is a host on which a reader pastes them, and `procedures` puts them in the order
that the pages prescribe. `faults` takes away what a block requires, and `test_coverage` finds blocks that no scenario
runs.

The scenarios paste the blocks into bash without `set -e`, and replace only placeholders. A careless reader first pastes
a block without each thing that it requires, when it must change nothing, and finally pastes it twice. `migration` runs
each step of metastore-migrate too early, on the wrong host, twice, and killed halfway, and then follows only the
program's messages.
"""
