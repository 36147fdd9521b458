"""Debian hosts with systemd as their first process, in namespaces of their own.

`roots` builds their file system. A `network` joins each `host` to its bridge, `init` boots one, and the `janitor`
removes what remains of them.
"""
