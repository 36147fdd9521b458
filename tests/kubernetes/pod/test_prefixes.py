"""One member: a quota that arrives by `helm upgrade`, and `undo` by `kubectl exec`."""

import json
from datetime import UTC, datetime

import pytest
from framework.waiting import until

from kubernetes.pod.harness.checks import fails, no_restart
from kubernetes.pod.harness.fill import fill
from kubernetes.pod.harness.release import Release
from kubernetes.pod.test_backups import make_claim, until_backed_up
from kubernetes.pod.test_single import serving
from kubernetes.pod.test_single_disk import count

pytestmark = pytest.mark.extended

KEYS = 20_000
# Each of these characters has a meaning in the list of quotas, or in the sidecar's file.
ODD_PREFIX = " a,b=#$c'\"\\/"


def undo(at: Release, *options: str) -> dict:
    command = ["metastore-core", "undo", "fill/", "--json", *options]
    return json.loads(at.kubectl("exec", at.pod_name(0), "--container=core", "--", *command))


def test_reload_quota(at: Release) -> None:
    def set_limit(keys: int) -> None:
        at.apply({"prefixQuotas": [{"prefix": ODD_PREFIX.replace("\\", "\\\\"), "keys": keys}]})

    def put(name: str) -> str:
        return at.etcdctl(0, "put", ODD_PREFIX + name, "value")

    serving(at)
    put("first")
    with no_restart(at, 0), at.step("`helm upgrade` sets a quota that is full"):
        set_limit(1)
        until(lambda: at.metric(0, "metastore_prefix_quota_used_keys{.*}") == 1, "core has counted the prefix")
        assert "database space exceeded" in fails(lambda: put("second"))
    with no_restart(at, 0), at.step("`helm upgrade` raises the quota"):
        set_limit(2)
        until(lambda: put("second"), "the prefix grows")


def test_undo_a_delete(at: Release) -> None:
    def delete() -> int:
        return at.ask(0, "del", "--prefix", "fill/")["header"]["revision"]

    make_claim(at, "backups")
    serving(at, {"backup": {"url": "file:///backup", "existingClaim": "backups", "logInterval": "1s"}})
    fill(at.pod().address, KEYS, 256)
    until_backed_up(at)

    with no_restart(at, 0), at.step(f"`undo` of {KEYS:,} keys from the history"):
        options = [f"--to-revision={delete() - 1}"]
        assert undo(at, *options)["to_write"] == KEYS and count(at, "fill/") == 0
        assert undo(at, *options, "--apply")["written"] == KEYS == count(at, "fill/")

    options = [f"--to-time={datetime.now(UTC).isoformat()}", "--scratch=/scratch"]
    with at.step("`backup.allowUndo=true`"):
        at.apply({"backup": {"allowUndo": True}})
    at.etcdctl(0, "compact", str(delete()))
    with no_restart(at, 0), at.step(f"`undo` of {KEYS:,} keys from the backups"):
        until(lambda: undo(at, *options)["to_write"] == KEYS, "the backups contain that time")
        assert undo(at, *options, "--apply")["written"] == KEYS == count(at, "fill/")
