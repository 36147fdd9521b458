"""Two servers of Vault that keep their secrets and their lock on three members."""

import json

import pytest
from framework.waiting import throughout

from clients.programs.harness import Sandbox, Store, eventually, free_address, http, ok

# The lease of Vault's lock lasts 15 s.
LONGER_THAN_LOCK_S = 20
SECRETS = 50
ACTIVE, STANDBY, NOT_INITIALIZED = 200, 429, 501


def start(sandbox: Sandbox, store: Store, name: str) -> str:
    """Returns the URL of its API."""
    address, cluster = free_address(), free_address()
    configuration = {
        "storage": {"etcd": {"address": ",".join(store.urls), "etcd_api": "v3", "ha_enabled": "true"}},
        "listener": {"tcp": {"address": address, "cluster_address": cluster, "tls_disable": True}},
        "api_addr": f"http://{address}",
        "cluster_addr": f"https://{cluster}",
        "disable_mlock": True,
    }
    sandbox.start(name, "vault", "server", "-config", sandbox.write(f"{name}.json", json.dumps(configuration)))
    eventually(f"{name} answers", lambda: health(f"http://{address}/v1"))
    return f"http://{address}/v1"


def health(api: str) -> int:
    return http(f"{api}/sys/health")[0]


@pytest.mark.timeout(600, func_only=True)
def test_vault(sandbox):
    store = Store(sandbox, 3)
    first = start(sandbox, store, "first")
    assert health(first) == NOT_INITIALIZED
    made = json.loads(http(f"{first}/sys/init", {"secret_shares": 1, "secret_threshold": 1})[1])
    key, token = {"key": made["keys"][0]}, {"X-Vault-Token": made["root_token"]}
    http(f"{first}/sys/unseal", key)
    eventually("the first server is active", lambda: health(first) == ACTIVE)
    second = start(sandbox, store, "second")
    http(f"{second}/sys/unseal", key)
    eventually("the second server stands by", lambda: health(second) == STANDBY)
    assert http(f"{first}/sys/mounts/secret", {"type": "kv"}, token)[0] == 204
    for number in range(SECRETS):
        assert http(f"{first}/secret/{number}", {"number": number}, token)[0] == 204
    ok(f"init, unseal and {SECRETS} secrets")

    store.kill_leader()
    throughout(LONGER_THAN_LOCK_S, lambda: (health(first), health(second)) == (ACTIVE, STANDBY), "the roles stay")
    ok("the same server is active after the raft leader is killed")

    sandbox.kill("first")
    eventually("the standby takes over", lambda: health(second) == ACTIVE)
    for number in range(SECRETS):
        assert json.loads(http(f"{second}/secret/{number}", headers=token)[1])["data"] == {"number": number}
    ok("the standby serves all secrets after the active server is killed")
