"""Tests of the checkout itself. `make test-run` runs those in Python, which follow the README and the tutorial."""
