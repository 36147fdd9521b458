"""The parts of the test node that can run without the node."""

import shutil
import subprocess

import pytest
from framework.commands import command

from kubernetes.pod.node import network

pytestmark = pytest.mark.gate

OWN_NETWORK = ["unshare", "--map-root-user", "--net"]


def test_the_routes_are_added_while_new_addresses_would_still_be_tentative() -> None:
    if not shutil.which("ip") or subprocess.run([*OWN_NETWORK, "test", "-e", "/proc/sys/net/ipv6"]).returncode:
        pytest.skip("it requires iproute2, and a network namespace with IPv6")
    # Duplicate address detection stretches the moment in which an address is tentative to a second.
    script = "cd /proc/sys/net/ipv6/conf/default; echo 0 >disable_ipv6; echo 1 >accept_dad; ip -batch -; ip -6 route"
    routes = command(*OWN_NETWORK, "sh", "-ec", script, stdin=network.link_commands(list(network.STACKS.values())))
    assert f"src {network.STACKS[6].node}" in routes
