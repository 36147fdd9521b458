"""OpenStack's etcd3gw, and tooz on top of it. Both use only the JSON gateway."""

import subprocess

import pytest

from clients.programs.harness import Store


@pytest.mark.timeout(600, func_only=True)
def test_etcd3gw(sandbox):
    subprocess.run(["python", "-m", "clients.programs.etcd3gw_calls", *Store(sandbox, 1).addresses], check=True)
