"""The tests of TLS and users. They follow docs/operations/chart-security.md."""

import base64
import json
import socket
import ssl

import pytest
from framework.waiting import until

from kubernetes.apiserver.certificates import Certificates
from kubernetes.pod.harness.checks import no_restart, same_members
from kubernetes.pod.harness.etcdctl import etcdctl
from kubernetes.pod.harness.release import Release

pytestmark = pytest.mark.extended

PORTS = {"client": 2379, "peer": 2380}
SECRETS = ["", "-client-ca", "-client-tls", "-peer-ca", "-peer-tls"]


def serves_its_secret(at: Release, ordinal: int, port: str) -> bool:
    """Whether the pod presents the certificate that is in the Secret now, for the pod's name in DNS."""
    ca, certificate, key = (at.secret_file(f"-{port}-tls", it) for it in ("ca.crt", "tls.crt", "tls.key"))
    context = ssl.create_default_context(cafile=ca)
    context.load_cert_chain(certificate, key)
    pod = at.pod(ordinal)
    host = f"{pod.name}.{pod.spec['subdomain']}.{at.namespace.name}.svc.cluster.local"
    with (
        socket.create_connection((pod.address, PORTS[port]), timeout=5) as plain,
        context.wrap_socket(plain, server_hostname=host) as secure,
    ):
        return secure.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(certificate.read_text())


def until_served(at: Release, *ports: str) -> None:
    every = [(ordinal, port) for ordinal in range(at.replicas) for port in ports]
    until(lambda: all(serves_its_secret(at, *it) for it in every), "each pod serves the certificates of the Secrets")


def refusal_without_user(at: Release) -> str:
    variables = {name: text for name, text in at.access(0).items() if name != "ETCDCTL_USER"}
    try:
        return etcdctl(at.pod(0).address, "get", "a", variables=variables)
    except RuntimeError as error:
        return str(error)


def test_secure_install(at: Release) -> None:
    with at.step("`helm install` with `auth.enabled`"):
        at.apply({"replicaCount": 3, "auth": {"enabled": True}})
    assert "user name is empty" in refusal_without_user(at)
    first = {it: at.secret(it) for it in SECRETS}
    at.start_load()
    with no_restart(at, 0, 1, 2):
        with at.step("`helm test`"):
            at.test()
        with at.step("`kubectl scale` 3 → 5"):
            at.scale(5)
        at.apply({"replicaCount": 5})
        assert {it: at.secret(it) for it in SECRETS} == first, "an upgrade has changed a Secret"
        with same_members(at), no_restart(at, 3, 4), at.step("the certificates are renewed"):
            at.apply({"auth": {"certificates": {"renewal": "now"}}})
            assert [it for it in SECRETS if at.secret(it) != first[it]] == ["-client-tls", "-peer-tls"]
            until_served(at, *PORTS)


def peer_schemes(at: Release) -> set[str]:
    members = at.ask(0, "member", "list")["members"]
    return {url.partition(":")[0] for it in members for url in it["peerURLs"]}


def test_plain_to_tls(at: Release) -> None:
    at.install()
    assert "upgrade with auth.peer.migration=listen first" in at.refusal({"auth": {"enabled": True}})
    for migration, scheme in (("listen", "http"), ("advertise", "https"), ("", "https")):
        with same_members(at), at.step(f"to TLS between members: `auth.peer.migration={migration}`"):
            at.apply({"auth": {"peer": {"secureTransport": True, "migration": migration}}})
        until(lambda scheme=scheme: peer_schemes(at) == {scheme}, f"every peer URL has {scheme}")
        until_served(at, "peer")


def test_replace_peer_ca(at: Release) -> None:
    def change(data: dict[str, bytes]) -> None:
        patch = json.dumps({"data": {key: base64.b64encode(it).decode() for key, it in data.items()}})
        at.kubectl("patch", "secret", f"{at.stateful_set}-peer-ca", "--patch", patch)
        at.apply({})

    def accepts(certificate: str, key: str) -> bool:
        """With TLS 1.2, the client learns in the handshake whether its certificate is accepted."""
        context = ssl.create_default_context(cadata=(old + new).decode())
        context.check_hostname, context.maximum_version = False, ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(certificate, key)
        accepted = []
        for pod in at.pods().values():
            with socket.create_connection((pod.address, PORTS["peer"]), timeout=5) as plain:
                try:
                    context.wrap_socket(plain).close()
                    accepted.append(True)
                except ssl.SSLError:
                    accepted.append(False)
        assert len(set(accepted)) == 1, f"the pods differ: {accepted}"
        return accepted[0]

    at.install(3, {"auth": {"peer": {"secureTransport": True}}})
    keys = Certificates(at.directory / "ca")
    keys.sign("member", f"/CN={at.stateful_set}-peer", "extendedKeyUsage=clientAuth")
    old, new = at.secret("-peer-ca")["tls.crt"], (keys / "ca.crt").read_bytes()
    of_old = [str(at.secret_file("-peer-tls", it).rename(keys / f"old-{it}")) for it in ("tls.crt", "tls.key")]
    of_new = [str(keys / f"member.{it}") for it in ("crt", "key")]
    assert accepts(*of_old) and not accepts(*of_new)
    with same_members(at), no_restart(at, 0, 1, 2), at.step("the members' CA is replaced"):
        change({"ca.crt": old + new})
        until(lambda: accepts(*of_new), "each pod trusts the new CA")
        change({"tls.crt": new, "tls.key": (keys / "ca.key").read_bytes()})
        until_served(at, "peer")
        change({"ca.crt": new})
        until(lambda: not accepts(*of_old), "no pod trusts the old CA")
