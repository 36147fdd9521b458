"""Debian hosts with systemd as their first process, in namespaces and cgroups of their own.

`roots` builds their file system, once, into the cache. A `network` joins each `host` to its bridge, `init` boots one,
and the `janitor` removes what remains of them, even if their owner is killed. The hosts reach no other network, and
cannot write to the kernel's settings.
"""
