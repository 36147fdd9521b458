"""Without values for `auth`, a new release is closed to other pods, and an upgrade locks no client out."""

import re

import pytest
from framework.waiting import until

from kubernetes.pod.harness.checks import fails, no_restart, quorum_is_spared, same_members
from kubernetes.pod.harness.release import SMALL, Release
from kubernetes.pod.node import images
from kubernetes.pod.node.network import with_port
from kubernetes.pod.test_upgrades import RELEASE, released_chart, tags

SECRETS = ["", "-peer-ca", "-peer-tls"]
OURS = "--selector=app.kubernetes.io/part-of=metastore"
# The peer port's answer to a call of etcd's API, if it admits the caller.
ADMITTED = "Unimplemented"


class Stranger:
    """A pod in the release's namespace that mounts no Secret."""

    def __init__(self, at: Release) -> None:
        self.at = at
        container = {"name": "client", "image": images.PAUSE}
        container["securityContext"] = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
        context = {"runAsNonRoot": True, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}}
        spec = {"containers": [container], "securityContext": context}
        at.api.post(f"{at.namespace.path}/pods", {"metadata": {"name": "stranger"}, "spec": spec})
        at.kubectl("wait", "pod/stranger", "--for=condition=Ready", "--timeout=180s")

    def etcdctl(self, scheme: str, port: int, *words: str) -> str:
        flags = [f"--endpoints={scheme}://{with_port(self.at.pod().address, port)}", "--insecure-skip-tls-verify"]
        return self.at.kubectl("exec", "stranger", "--", "/bin/etcdctl", *flags, *words)

    def refusal(self, scheme: str, port: int, *words: str) -> str:
        return fails(lambda: self.etcdctl(scheme, port, *words))


def test_default_is_closed(at: Release) -> None:
    at.values = SMALL
    at.install()
    stranger, secrets = Stranger(at), {it: at.secret(it) for it in SECRETS}

    def is_closed() -> bool:
        for words in (("get", "--prefix", ""), ("put", "a", "b"), ("user", "add", "thief:word"), ("auth", "disable")):
            assert "user name is empty" in stranger.refusal("http", 2379, *words)
        assert ADMITTED not in stranger.refusal("http", 2380, "get", "a")
        return "certificate required" in stranger.refusal("https", 2380, "get", "a")

    until(is_closed, "the peer port asks the pod for a certificate")
    assert stranger.etcdctl("http", 2379, f"--user=root:{at.root_password()}", "put", "a", "b").strip() == "OK"
    with same_members(at), no_restart(at, 0, 1, 2), at.step("an upgrade and a rollback without values for `auth`"):
        at.apply({"logLevel": "debug"})
        assert {it: at.secret(it) for it in SECRETS} == secrets
        at.roll_back()
    assert {it: at.secret(it) for it in SECRETS} == secrets


@pytest.mark.extended
def test_upgrade_released_default(at: Release) -> None:
    at.values = SMALL
    at.install(3, {"image": {"tag": RELEASE}}, released_chart(at))
    stranger, new = Stranger(at), {"image": {"tag": ""}}
    until(lambda: ADMITTED in stranger.refusal("http", 2380, "get", "a"), "the peer port admits the pod")

    history = at.helm("history", at.name)
    reasons = [it for it in at.refusal(new).splitlines() if it.startswith("- ")]
    assert {re.findall(r": set (\S+)", it)[0] for it in reasons} == {"auth.enabled=false"}, reasons
    assert at.helm("history", at.name) == history and not at.kubectl("get", "secrets", "--output=name", OURS)

    with same_members(at), quorum_is_spared(at), at.step(f"a default release of {RELEASE} with the printed value"):
        at.apply(new | {"auth": {"enabled": False}})
        at.rollout_status()
    assert tags(at) == {images.chart_tag()}
    assert stranger.etcdctl("http", 2379, "put", "a", "b").strip() == "OK"
