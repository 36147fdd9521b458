"""The tests of a standby. They run the commands as docs/deploy/sites.md has them."""

import contextlib
import json
import re
import subprocess
from collections.abc import Iterator

import pytest
import yaml
from framework.waiting import until

from kubernetes.apiserver.certificates import Certificates
from kubernetes.chart.stage import merged
from kubernetes.pod.harness import manual
from kubernetes.pod.harness.checks import fails, no_restart, same_members
from kubernetes.pod.harness.load import Load
from kubernetes.pod.harness.release import Release
from kubernetes.pod.node import network
from kubernetes.pod.node.paths import ROOT

pytestmark = pytest.mark.extended

PAGE = (ROOT / "docs" / "deploy" / "sites.md").read_text()
WRITES_PER_SECOND = 50
ETCD_CLIENT_PORT, ETCD_PEER_PORT = 22379, 22380
BUMP = 1_000_000_000


def block(words: str) -> str:
    """The page's block that contains these words."""
    (found,) = [it for it in re.findall(r"```\w+\n(.*?)```", PAGE, re.DOTALL) if words in it]
    return found


def sites(at: Release) -> tuple[Release, Release]:
    first, second = at.another("first"), at.another("second")
    first.writes_per_second = second.writes_per_second = WRITES_PER_SECOND
    return first, second


def standbys(at: Release) -> list[dict | None]:
    """What each pod's status page says about its source."""
    status = ["-c", "sidecar", "--", "metastore-sidecar", "status", "--format=json"]
    return [json.loads(at.kubectl("exec", it.name, *status))["standby"] for it in at.pods().values()]


def until_it_follows(standby: Release, source: Release) -> None:
    def follows() -> bool:
        states = [it and (int(it["source_cluster_id"], 16), it["stopped"], it["failing"]) for it in standbys(standby)]
        assert states == [(source.cluster_id, None, [])] * standby.replicas, f"the pods report {states}"
        return True

    until(follows, f"{standby.name} follows {source.name}")
    until(lambda: not any(standbys(source)), f"{source.name} is a primary")


def take_over(at: Release, flags: str = "") -> None:
    check, command = (block(it).replace("second-", f"{at.name}-").strip() for it in ("--check", "--cluster-id"))
    (source_id,) = re.findall(r"--cluster-id (\w+)", manual.run(at, check).strip().splitlines()[-1])
    manual.run(at, f"id={source_id}\n{command} {flags}")


def assert_has(at: Release, *loads: Load) -> None:
    """Each member has the writes that were acknowledged so far. The reads are linearizable, so there is no wait."""
    for load in loads:
        acknowledged = load.acknowledged()
        for ordinal in at.pods():
            lost = acknowledged - at.stored_writes(ordinal, load)
            assert not lost, f"{at.pod_name(ordinal)} lacks {len(lost)} acknowledged writes, the first {min(lost)}"


def change_roles(primary: Release, standby: Release) -> None:
    with same_members(primary), same_members(standby), no_restart(primary, 0, 1, 2), no_restart(standby, 0, 1, 2):
        with (
            primary.step(f"{standby.name} takes over: clients of {primary.name}"),
            standby.step(f"{standby.name} takes over: its own clients"),
        ):
            take_over(standby)
            until_it_follows(primary, standby)
    for it in (primary, standby):
        assert_has(it, primary.load, standby.load)


def revision(at: Release) -> int:
    return at.ask(0, "get", "a")["header"]["revision"]


def lose(at: Release) -> None:
    """Deletes a release with its volumes and its certificate. Root's Secret stays, because the other site uses it."""
    at.helm("uninstall", at.name)
    until(lambda: all(it.has_ended for it in at.history()), f"the pods of {at.name} have ended")
    at.kubectl("delete", "pvc", f"--selector=app.kubernetes.io/instance={at.name}")
    at.kubectl("delete", "secret", f"{at.stateful_set}-client-tls")


def test_two_sites(at: Release) -> None:
    first, second = sites(at)
    first.install(3, {"auth": {"enabled": True}})

    with second.step("`helm install` with `follow.*`: the first copy"):
        second.values, second.replicas = merged(second.values, yaml.safe_load(block("replicaCount: 3"))), 3
        (second.directory / "second.yaml").write_text(yaml.safe_dump(second.values))
        manual.run(second, block("helm install"))
    until_it_follows(second, first)
    second.start_load()
    second.test()

    with second.step("first gets `follow.*`: clients of second"), first.step("first gets `follow.*`: its own clients"):
        manual.run(first, block("helm upgrade first"))
    change_roles(first, second)
    change_roles(second, first)

    # A standby may lack the last writes at a lost source, but none that it has forwarded. So its own load continues.
    of_first, first.load = first.load, None
    of_first.stop()
    for it in (first, second):
        assert_has(it, of_first, second.load)
    standby_id = second.cluster_id
    with second.step("first is deleted; the manual's steps with `follow.promote`"):
        lose(first)
        copied = second.ask(0, "get", "a", "--consistency=s")["header"]["revision"]
        assert "and pods exist" in second.refusal({"follow": {"urls": [], "promote": f"{standby_id:x}"}})
        second.cluster_id = None
        manual.run(second, block("follow.promote="))
    assert second.cluster_id != standby_id and not any(standbys(second))
    assert revision(second) >= copied + BUMP
    assert_has(second, of_first, second.load)

    with same_members(second), second.step("the promoted pod 0 restarts with `follow.promote`"):
        second.delete(0)
    second.test()


def test_read_only_standby(at: Release) -> None:
    def until_it_has_the_writes() -> None:
        acknowledged = first.load.acknowledged()
        for ordinal in second.pods():
            get = (ordinal, "get", "--prefix", first.load.prefix, "--keys-only", "--consistency=s")
            until(lambda get=get: acknowledged <= set(second.etcdctl(*get).split()), f"pod {ordinal} has the writes")

    first, second = sites(at)
    first.install(1)
    second.apply({"replicaCount": 3, "follow": {"urls": ["https://first-metastore:2379"]}})
    until(
        lambda: "the first copy of the source has failed" in second.pod(0).logs("core"), "pod 0 says why it cannot copy"
    )
    assert not any(it.is_ready for it in second.pods().values()), "a pod is ready without data"

    with second.step("the scheme in `follow.urls` is corrected"):
        second.apply({"follow": {"urls": ["http://first-metastore:2379"]}})
    until_it_follows(second, first)
    until_it_has_the_writes()
    assert "read-only standby" in fails(lambda: second.etcdctl(0, "put", "a", "b"))
    second.test()

    with second.step("a new copy"):
        second.apply({"replicaCount": 0})
        second.settle()
        second.kubectl("delete", "pvc", "--selector=app.kubernetes.io/instance=second")
        second.cluster_id = None
        second.apply({"replicaCount": 3})
    until_it_follows(second, first)
    until_it_has_the_writes()


@contextlib.contextmanager
def etcd(at: Release, address: str, keys: Certificates) -> Iterator[str]:
    """One member of etcd on the node, which requires client certificates. Yields its URL."""
    url, peer_url = f"https://{address}:{ETCD_CLIENT_PORT}", f"http://{address}:{ETCD_PEER_PORT}"
    flags = {
        "data-dir": at.directory / "etcd",
        "listen-client-urls": url,
        "advertise-client-urls": url,
        "listen-peer-urls": peer_url,
        "initial-advertise-peer-urls": peer_url,
        "initial-cluster": f"default={peer_url}",
        "cert-file": keys / "server.crt",
        "key-file": keys / "server.key",
        "trusted-ca-file": keys / "ca.crt",
        "client-cert-auth": "true",
        "log-outputs": at.directory / "etcd.log",
    }
    with subprocess.Popen(["etcd", *(f"--{name}={value}" for name, value in flags.items())]) as process:
        try:
            yield url
        finally:
            process.kill()


def test_take_over_from_etcd(at: Release) -> None:
    address = network.stacks()[0].node
    keys = Certificates(at.directory / "keys", [address])
    _, second = sites(at)
    files = (f"--from-file={keys / it}" for it in ("ca.crt", "admin.crt", "admin.key"))
    at.kubectl("create", "secret", "generic", "etcd-client", *files)
    tls = {"existingSecret": "etcd-client", "certFilename": "admin.crt", "certKeyFilename": "admin.key"}
    with etcd(at, address, keys) as url:
        access = [f"--cacert={keys / 'ca.crt'}", f"--cert={keys / 'admin.crt'}", f"--key={keys / 'admin.key'}"]
        until(lambda: at.namespace.run("etcdctl", f"--endpoints={url}", *access, "put", "old", "a"), "etcd serves")
        with second.step("`helm install` with `follow.*` and a client certificate"):
            follow = {"urls": [url], "forward": True, "tls": tls, "allowUnauthenticated": True}
            second.apply({"replicaCount": 3, "follow": follow})
        second.start_load()
        with no_restart(second, 0, 1, 2), second.step("second takes over"):
            (flags,) = re.findall(r"`(--save-to .*?)`", PAGE)
            take_over(second, flags)
    assert list((second.disk(0) / "etcd").glob("*.db")), "etcd's snapshot is not on pod 0's volume"
    with same_members(second), second.step("etcd is stopped, and `follow.urls` is removed"):
        second.apply({"follow": {"urls": []}})
    assert second.ask(0, "get", "old")["count"] == 1 and not any(standbys(second))
