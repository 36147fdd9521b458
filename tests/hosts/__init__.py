"""Runs the manual's procedures on hosts with real systemd. `run` is the command line.

`machine` provides the hosts, `registry` lists the scenarios, and `stage` is what a scenario receives.
"""
