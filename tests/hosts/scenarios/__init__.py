"""The scenarios for hosts and for Compose. Each module covers one topic of the manual.

They paste the blocks of the pages on installation, hosts, migration and backups into bash, without `set -e`, and
replace only placeholders. A careless reader first pastes a block without each thing that it requires, when it must
change nothing, and finally pastes it twice. On three hosts, each step of metastore-migrate also runs too early, on the
wrong host, twice, and killed halfway, after which the operator follows only the program's messages.
"""
