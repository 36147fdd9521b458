"""TLS and users: what the values turn on, the keys that the chart makes, and upgrades of a release that has them."""

import base64
import json
import subprocess
from pathlib import Path

import kubernetes_validate
import pytest

from kubernetes.chart.helm import HELMS, Release, changes, notes, reasons, release, rendered, value_set
from kubernetes.chart.restricted import breaches
from kubernetes.chart.stage import merged
from kubernetes.chart.test_quorum import NAME, THREE, in_cluster

ON = {**THREE, "auth": {"enabled": True}}
EXISTING = value_set("existing-secrets")
MANAGED = merged(ON, {"auth": {"certManager": {"enabled": True}, "rbac": {"existingSecret": "root"}}})
POD = f"StatefulSet/{NAME}.spec.template"
DOMAIN = "shop.svc.cluster.local"
# What `lookup` returns for a list of Services.
SERVICES = {"kind": "Service", "metadata": {"name": ""}}


def auth(base: dict | None = None, **values: object) -> dict:
    return merged(base or {}, {"auth": values})


def once(values: dict, helm: str = "helm4") -> Release:
    return release(auth(values, generateWithoutCluster=True), helm=helm)


def cluster_of(directory: Path, installed: Release, *more: dict) -> Path:
    """A chart whose `lookup` finds the release."""
    found = [it for it in installed.objects() if it["kind"] in ("StatefulSet", "Secret")]
    return in_cluster(directory, [SERVICES, *found, *more])


def added(chart: Release) -> dict[str, str]:
    """The variables that differ from those of a release without TLS and users."""
    return {
        name.removeprefix("METASTORE_"): text
        for name, text in chart.variables().items() - release().variables().items()
    }


def file_of(chart: Release, directory: Path, secret: str, key: str) -> Path:
    path = directory / f"{secret}-{key}"
    path.write_bytes(base64.b64decode(chart.by_id()[f"Secret/{NAME}-{secret}"]["data"][key]))
    return path


def verifies(certificate: Path, ca: Path, *options: str) -> bool:
    command = ["openssl", "verify", "-CAfile", ca, *options, certificate]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def changed_secrets(before: Release, after: Release) -> set[str]:
    paths = changes(before, after)
    assert all(it.startswith("Secret/") for it in paths), "only Secrets change, so no pod restarts"
    return {it.removeprefix(f"Secret/{NAME}") for it in paths if ".data." in it}


@pytest.mark.parametrize("helm", HELMS)
def test_one_value_turns_on_tls_on_both_ports_and_root(helm: str, tmp_path: Path) -> None:
    chart = release(ON, helm=helm, chart=in_cluster(tmp_path, [SERVICES]))
    pod = f"$(METASTORE_NAME).{NAME}-headless.{DOMAIN}"
    assert added(chart) == {
        "LISTEN_CLIENT_URLS": "https://0.0.0.0:2379",
        "ADVERTISE_CLIENT_URLS": f"https://{pod}:2379,https://{NAME}.{DOMAIN}:2379",
        "CERT_FILE": "/etc/metastore/client-tls/tls.crt",
        "KEY_FILE": "/etc/metastore/client-tls/tls.key",
        "LISTEN_PEER_URLS": "https://0.0.0.0:2380",
        "INITIAL_ADVERTISE_PEER_URLS": f"https://{pod}:2380",
        "PEER_CERT_FILE": "/etc/metastore/peer-tls/tls.crt",
        "PEER_KEY_FILE": "/etc/metastore/peer-tls/tls.key",
        "PEER_TRUSTED_CA_FILE": "/etc/metastore/peer-tls/ca.crt",
        "PEER_CLIENT_CERT_AUTH": "true",
        "PEER_CERT_ALLOWED_CN": f"{NAME}-peer",
        "PEER_SKIP_CLIENT_SAN_VERIFICATION": "true",
        "ROOT_PASSWORD_FILE": "/etc/metastore/root/password",
    }
    assert len(base64.b64decode(chart.by_id()[f"Secret/{NAME}"]["data"]["etcd-root-password"])) == 32
    for it in chart.objects():
        kubernetes_validate.validate(it, "1.36.0", strict=True)
        assert (it["kind"] == "Secret") == ("helm.sh/resource-policy" in it["metadata"].get("annotations", {}))
    assert breaches(chart.pod()) == breaches(chart.one("Pod")["spec"]) == []


def test_bitnamis_values_name_the_files_of_existing_secrets() -> None:
    variables = added(release(auth(EXISTING, peer={"certFilename": "a", "certKeyFilename": "b", "caFilename": "c"})))
    assert {name: text for name, text in variables.items() if not name.endswith("URLS")} == {
        "CERT_FILE": "/etc/metastore/client-tls/cert.pem",
        "KEY_FILE": "/etc/metastore/client-tls/key.pem",
        "TRUSTED_CA_FILE": "/etc/metastore/client-tls/ca.crt",
        "CLIENT_CRL_FILE": "/etc/metastore/client-tls/revoked.crl",
        "CLIENT_CERT_AUTH": "true",
        "PEER_CERT_FILE": "/etc/metastore/peer-tls/a",
        "PEER_KEY_FILE": "/etc/metastore/peer-tls/b",
        "PEER_TRUSTED_CA_FILE": "/etc/metastore/peer-tls/c",
        "PEER_CLIENT_CERT_AUTH": "true",
        "PEER_CERT_ALLOWED_CN": "member",
        "PEER_SKIP_CLIENT_SAN_VERIFICATION": "true",
        "ROOT_PASSWORD_FILE": "/etc/metastore/root/password",
        "AUTH_TOKEN": "jwt,priv-key=/etc/metastore/jwt/key,sign-method=RS256,ttl=10m",
    }


def test_automatic_certificates_need_no_secret() -> None:
    automatic = {"secureTransport": True, "useAutoTLS": True}
    chart = release(auth(client=automatic, peer=automatic))
    assert {name for name in added(chart) if not name.endswith("URLS")} == {"AUTO_TLS", "PEER_AUTO_TLS"}
    assert chart.pod()["volumes"] == release().pod()["volumes"]


@pytest.mark.parametrize(
    "values",
    [
        auth(enabled=True, rbac={"create": False}, client={"secureTransport": False}, peer={"secureTransport": False}),
        auth(rbac={"create": False, "rootPassword": "unused"}, token={"type": "jwt"}),
        auth(client={"existingSecret": "a", "caFilename": "b"}, certManager={"enabled": True}),
    ],
)
def test_details_of_what_is_off_change_nothing(values: dict) -> None:
    assert rendered(release(values)) == rendered(release())


def test_a_password_alone_turns_users_on_and_is_only_in_its_secret() -> None:
    chart = release(auth(rbac={"rootPassword": "opensesame"}))
    assert added(chart) == {"ROOT_PASSWORD_FILE": "/etc/metastore/root/password"}
    assert chart.one("Secret")["data"] == {"etcd-root-password": base64.b64encode(b"opensesame").decode()}
    assert "opensesame" not in rendered(chart) + notes(chart)


@pytest.mark.parametrize("native", [True, False])
def test_only_core_mounts_secrets_and_they_follow_a_renewal(native: bool) -> None:
    chart = release({**EXISTING, "sidecar": {"native": native}})
    secrets = {it["name"]: it["secret"] for it in chart.pod()["volumes"] if "secret" in it}
    assert [it["defaultMode"] for it in secrets.values()] == [0o440] * 4
    assert secrets["root"]["items"] == [{"key": "password", "path": "password"}]
    mounts = [it for it in chart.container("core")["volumeMounts"] if it["name"] in secrets]
    assert mounts == [{"name": it, "mountPath": f"/etc/metastore/{it}", "readOnly": True} for it in secrets]
    assert not secrets.keys() & {it["name"] for it in chart.container("sidecar")["volumeMounts"]}


@pytest.mark.parametrize(
    ("context", "mode"),
    [({"fsGroup": None, "runAsUser": None}, 0o440), ({"fsGroup": None}, 0o444), ({"enabled": False}, 0o444)],
)
def test_core_can_read_its_keys_without_an_fs_group(context: dict, mode: int) -> None:
    volumes = release({**EXISTING, "podSecurityContext": context}).pod()["volumes"]
    assert {it["secret"]["defaultMode"] for it in volumes if "secret" in it} == {mode}


@pytest.mark.parametrize("helm", HELMS)
def test_certificates_cover_every_pod_the_services_and_localhost(helm: str, tmp_path: Path) -> None:
    chart = once(auth(ON, client={"extraNames": ["etcd.example.org", "192.0.2.7"]}), helm)
    client, peer = (
        [file_of(chart, tmp_path, it, key) for key in ("tls.crt", "ca.crt")] for it in ("client-tls", "peer-tls")
    )
    pod = f"{NAME}-6.{NAME}-headless.{DOMAIN}"
    for host in (
        pod,
        NAME,
        f"{NAME}.shop.svc",
        f"{NAME}.{DOMAIN}",
        f"{NAME}-headless",
        "localhost",
        "etcd.example.org",
    ):
        assert verifies(*client, "-purpose", "sslserver", "-verify_hostname", host), host
    for address in ("127.0.0.1", "::1", "192.0.2.7"):
        assert verifies(*client, "-verify_ip", address), address
    assert not verifies(*client, "-verify_hostname", f"other.{DOMAIN}")
    assert all(verifies(*peer, "-purpose", it, "-verify_hostname", pod) for it in ("sslserver", "sslclient"))


def test_a_clients_certificate_is_not_good_as_a_members(tmp_path: Path) -> None:
    chart = once(auth(ON, client={"enableAuthentication": True}))
    clients, members = (file_of(chart, tmp_path, it, "ca.crt") for it in ("client-tls", "peer-tls"))
    for secret in ("root-tls", "client-tls"):
        certificate = file_of(chart, tmp_path, secret, "tls.crt")
        assert verifies(certificate, clients) and not verifies(certificate, members)
    assert "-ca" not in json.dumps([it.get("secret") for it in chart.pod()["volumes"]]), "no pod has a CA's key"


def test_two_secrets_with_one_ca_are_refused(tmp_path: Path) -> None:
    ca = {"ca.crt": once(ON).by_id()[f"Secret/{NAME}-peer-ca"]["data"]["tls.crt"]}
    chart = in_cluster(
        tmp_path, [{"kind": "Secret", "metadata": {"name": it}, "data": ca} for it in ("clients", "members")]
    )
    assert reasons(release(EXISTING, chart=chart)) == []
    (reason,) = reasons(release(auth(EXISTING, peer={"allowedCommonNames": []}), chart=chart))
    assert "trust the same CA" in reason


@pytest.mark.parametrize("helm", HELMS)
def test_an_upgrade_changes_a_secret_only_if_it_is_asked_to(helm: str, tmp_path: Path) -> None:
    values = auth(ON, token={"type": "jwt", "signMethod": "ES256"})
    before = once(values, helm)
    chart = cluster_of(tmp_path, before)

    def upgraded(**more: object) -> Release:
        return release(auth(values, **more), helm=helm, chart=chart)

    def pairs(*ports: str) -> set[str]:
        return {f"-{port}-tls.data.tls.{it}" for port in ports for it in ("crt", "key")}

    assert changes(before, upgraded()) == set()
    scaled = changes(before, release({**values, "replicaCount": 5}, helm=helm, chart=chart))
    assert not [it for it in scaled if it.startswith(("Secret/", POD))]
    assert changed_secrets(before, upgraded(client={"extraNames": ["a.example"]})) == pairs("client")
    assert changed_secrets(before, upgraded(certificates={"days": 7})) == pairs("client", "peer")
    renewed = upgraded(certificates={"renewal": "2027-01-01"})
    assert changed_secrets(before, renewed) == pairs("client", "peer")
    assert verifies(file_of(renewed, tmp_path, "peer-tls", "tls.crt"), file_of(before, tmp_path, "peer-ca", "tls.crt"))


def test_the_chart_follows_a_ca_that_the_operator_replaces(tmp_path: Path) -> None:
    before = once(ON)
    old, new = (it.by_id()[f"Secret/{NAME}-peer-ca"] for it in (before, once({**ON, "replicaCount": 5})))
    both = base64.b64encode(b"".join(base64.b64decode(it["data"]["tls.crt"]) for it in (old, new))).decode()
    trusting = release(ON, chart=cluster_of(tmp_path / "1", before, merged(old, {"data": {"ca.crt": both}})))
    assert changed_secrets(before, trusting) == {"-peer-ca.data.ca.crt", "-peer-tls.data.ca.crt"}
    signing = release(ON, chart=cluster_of(tmp_path / "2", trusting, merged(new, {"data": {"ca.crt": both}})))
    assert signing.by_id()[f"Secret/{NAME}-peer-tls"]["data"]["ca.crt"] == both
    assert verifies(file_of(signing, tmp_path, "peer-tls", "tls.crt"), file_of(signing, tmp_path, "peer-ca", "tls.crt"))


@pytest.mark.parametrize(
    ("method", "begins"), [("RS256", b"-----BEGIN RSA"), ("ES256", b"-----BEGIN EC"), ("EdDSA", b"-----BEGIN PRIVATE")]
)
def test_the_key_for_jwts_fits_the_sign_method(method: str, begins: bytes, tmp_path: Path) -> None:
    values = auth(rbac={"rootPassword": "a"}, token={"type": "jwt", "signMethod": "HS256"})
    chart = release(auth(values, token={"signMethod": method}), chart=cluster_of(tmp_path, once(values)))
    assert file_of(chart, tmp_path, "jwt-token", "jwt-token.pem").read_bytes().startswith(begins)


@pytest.mark.parametrize("helm", HELMS)
def test_without_a_cluster_no_key_is_made(helm: str) -> None:
    found = reasons(release(auth(ON, token={"type": "jwt"}), helm=helm))
    assert [it.split()[2] for it in found] == [f"{NAME}-client-ca", f"{NAME}-peer-ca", NAME, f"{NAME}-jwt-token"]
    assert all("new keys at every render" in it for it in found)


@pytest.mark.parametrize("secret", [NAME, f"{NAME}-peer-ca"])
def test_a_lost_secret_is_not_made_again(secret: str, tmp_path: Path) -> None:
    left = [it for it in once(ON).objects() if it["kind"] == "Secret" and it["metadata"]["name"] != secret]
    (reason,) = reasons(release(ON, chart=in_cluster(tmp_path, [SERVICES, once(ON).one("StatefulSet"), *left])))
    assert reason.startswith(f"the Secret {secret} is gone")


def certificates(chart: Release) -> dict[str, dict]:
    found = [it["spec"] for it in chart.objects() if it["kind"] == "Certificate"]
    return {it["secretName"].removeprefix(f"{NAME}-"): it for it in found}


@pytest.mark.parametrize("helm", HELMS)
def test_cert_manager_has_a_ca_for_each_port(helm: str) -> None:
    chart = release(auth(MANAGED, client={"enableAuthentication": True}), helm=helm)
    found = certificates(chart)
    assert {name: it["issuerRef"]["name"].removeprefix(f"{NAME}-") for name, it in found.items()} == {
        "client-issuer": "self-signed",
        "client-issued": "client-issuer",
        "root-issued": "client-issuer",
        "peer-issuer": "self-signed",
        "peer-issued": "peer-issuer",
    }
    assert all(f"Issuer/{it['issuerRef']['name']}" in chart.by_id() for it in found.values())
    assert found["peer-issued"]["usages"] == ["digital signature", "server auth", "client auth"]
    assert found["peer-issued"]["dnsNames"] == [f"*.{NAME}-headless.{DOMAIN}"]
    mounted = {it["secret"]["secretName"] for it in chart.pod()["volumes"] if "secret" in it}
    assert mounted == {f"{NAME}-client-issued", f"{NAME}-peer-issued", "root"}
    assert not [it for it in chart.by_id() if it.startswith("Secret/")]


def test_with_one_issuer_members_are_known_by_their_common_name() -> None:
    port = {"issuerRef": {"kind": "ClusterIssuer", "name": "company"}}
    chart = release(auth(MANAGED, client={**port, "enableAuthentication": True}, peer=port))
    assert not [it for it in chart.by_id() if it.startswith("Issuer/")]
    allowed = added(chart)["PEER_CERT_ALLOWED_CN"]
    assert [name for name, it in certificates(chart).items() if it["commonName"] == allowed] == ["peer-issued"]


STEPS = [THREE] + [auth(MANAGED, peer={"migration": it}) for it in ("listen", "advertise", "")]


def test_each_step_to_tls_has_its_urls() -> None:
    def schemes(values: dict) -> list[list[str]]:
        variables = release(values).variables()
        urls = (variables[f"METASTORE_{it}_PEER_URLS"] for it in ("LISTEN", "INITIAL_ADVERTISE"))
        return [[url.split(":")[0] for url in it.split(",")] for it in urls]

    assert [schemes(it) for it in STEPS] == [
        [["http"], ["http"]],
        [["http", "https"], ["http"]],
        [["http", "https"], ["https"]],
        [["https"], ["https"]],
    ]
    both = release(auth(MANAGED, client={"allowPlainText": True}))
    assert added(both)["LISTEN_CLIENT_URLS"] == "http://0.0.0.0:2379,https://0.0.0.0:2379"


@pytest.mark.parametrize("at", range(4))
def test_members_move_one_step_at_a_time(at: int, tmp_path: Path) -> None:
    chart = cluster_of(tmp_path, release(STEPS[at]))
    refused = {to for to, values in enumerate(STEPS) if "cannot talk to" in str(reasons(release(values, chart=chart)))}
    assert refused == {to for to in range(4) if abs(to - at) > 1}
    assert not [to for to in set(range(4)) - refused if reasons(release(STEPS[to], chart=chart))]


def test_a_step_waits_for_the_rollout_of_the_one_before(tmp_path: Path) -> None:
    behind = {"kind": "Pod", "metadata": {"name": f"{NAME}-0"}, "spec": release(STEPS[0]).pod()}
    (reason,) = reasons(release(STEPS[2], chart=cluster_of(tmp_path, release(STEPS[1]), behind)))
    assert "upgrade with auth.peer.migration=listen first, and wait for the rollout" in reason


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("pods", "ready", "is_refused"), [(3, 0, False), (3, 1, True), (3, 3, True), (0, 0, True)])
def test_a_reinstallation_that_forgot_auth_can_be_corrected_while_no_pod_is_ready(
    helm: str, pods: int, ready: int, is_refused: bool, tmp_path: Path
) -> None:
    status = {"replicas": pods} | ({"readyReplicas": ready} if ready else {})
    forgot = {**release({"replicaCount": pods}).one("StatefulSet"), "status": status}
    found = reasons(release(ON, helm=helm, chart=cluster_of(tmp_path, once(ON), forgot)))
    assert ["auth.peer.migration=listen first" in it for it in found] == [True] * is_refused


def test_a_single_member_needs_no_steps(tmp_path: Path) -> None:
    assert reasons(release({**MANAGED, "replicaCount": 1}, chart=cluster_of(tmp_path, release()))) == []


def test_running_members_get_no_unknown_ca(tmp_path: Path) -> None:
    (reason,) = reasons(release(MANAGED, chart=cluster_of(tmp_path, once(ON))))
    assert reason.startswith("auth.peer: the members would get a new CA")


SECRET = {"secureTransport": True, "existingSecret": "one"}
DEMANDING = {**SECRET, "enableAuthentication": True}
REFUSED = [
    (auth(client={"enableAuthentication": True}), "auth.client.enableAuthentication is set, but the port has no TLS"),
    (auth(peer={"useAutoTLS": True}), "auth.peer.useAutoTLS is set, but the port has no TLS"),
    (auth(peer={"migration": "listen"}), "auth.peer.migration is set, but the port has no TLS"),
    (auth(peer={**DEMANDING, "useAutoTLS": True}), "auth.peer.enableAuthentication is set, but with useAutoTLS"),
    (auth(client={**SECRET, "crlFilename": "a"}), "auth.client.crlFilename is set, but no certificate is demanded"),
    (auth(client=DEMANDING, peer=DEMANDING), "auth.client and auth.peer trust the same CA"),
    (auth(MANAGED, peer={"allowedHostnames": ["a"]}), "auth.peer.allowedHostnames is set, but members are already"),
    (auth(MANAGED, peer={"issuerRef": {"kind": "Issuer"}}), "auth.peer.issuerRef needs a name"),
    (auth(client={**SECRET, "certFilename": "../a"}), 'auth.client.certFilename is "../a": write the name of a key'),
    (auth(rbac={"rootPassword": "é" * 37}), "auth.rbac.rootPassword has more than 72 bytes"),
    (auth(rbac={"rootPassword": 123456}), "auth.rbac.rootPassword is no text: write a text"),
    (
        auth(MANAGED, generateWithoutCluster=True, token={"type": "jwt", "signMethod": "ES384"}),
        "auth.token.signMethod is",
    ),
]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("values", "sentence"), REFUSED, ids=[it[1][:50] for it in REFUSED])
def test_what_would_not_protect_is_refused(helm: str, values: dict, sentence: str) -> None:
    (reason,) = reasons(release(values, helm=helm))
    assert reason.startswith(sentence)


@pytest.mark.parametrize(
    ("values", "keys"),
    [
        (MANAGED, {f"{NAME}-client-issued/ca.crt", "root/etcd-root-password"}),
        (EXISTING, {"clients/cert.pem", "root/password", "tester/tls.crt", "tester/tls.key"}),
        (auth(client=DEMANDING), {"one/cert.pem", "one/key.pem"}),
    ],
)
def test_helm_test_gets_only_the_keys_of_a_client(values: dict, keys: set[str]) -> None:
    pod = release(values).one("Pod")["spec"]
    volumes = {it["name"]: it["secret"] for it in pod["volumes"]}
    assert {f"{it['secretName']}/{item['key']}" for it in volumes.values() for item in it["items"]} == keys
    (client,) = pod["containers"]
    files = {
        f"{it['mountPath']}/{item['path']}" for it in client["volumeMounts"] for item in volumes[it["name"]]["items"]
    }
    assert {it["value"] for it in client["env"] if it["value"].startswith("/")} == files
    assert client["env"][0] == {"name": "ETCDCTL_ENDPOINTS", "value": f"https://{NAME}.{DOMAIN}:2379"}


def test_probes_hooks_monitors_and_the_network_policy_stay_as_they_are() -> None:
    monitored = {**THREE, "metrics": {"serviceMonitor": {"enabled": True}}}
    changed = changes(release(monitored), release({**EXISTING, **monitored}))
    changed = {it for it in changed if not it.endswith(("annotations.metastore/template", "[rollout].args[6]"))}
    assert all(it.startswith((POD, "Pod/")) and "Probe" not in it and "lifecycle" not in it for it in changed)


def test_notes_say_how_to_connect() -> None:
    text = notes(release({**MANAGED, "image": {"registry": "a.example"}, "networkPolicy": {"enabled": False}}))
    assert (
        f"""secret {NAME}-client-issued --output go-template='{{{{index .data "ca.crt" | base64decode}}}}' >ca.crt"""
        in text
    )
    assert 'export ETCDCTL_USER=root ETCDCTL_PASSWORD="$(kubectl --namespace shop get secret root ' in text
    assert "etcdctl --endpoints=https://localhost:2379 --cacert=ca.crt put greeting hello" in text
    assert "WARNING" not in text


@pytest.mark.parametrize(
    ("values", "warning"),
    [
        (auth(rbac={"rootPassword": "a"}), "passwords and tokens can be read"),
        (auth(MANAGED, peer={"useAutoTLS": True}), "a pod that reaches the peer port can read and write all keys"),
        (STEPS[1], "upgrade with --set auth.peer.migration=advertise\n"),
        (STEPS[2], "upgrade with --set auth.peer.migration=\n"),
        (auth(peer=DEMANDING), "Every certificate of the CAs in one is good as a member's"),
        (auth(ON, generateWithoutCluster=True), "every render has new keys"),
    ],
)
def test_notes_name_what_is_still_open(values: dict, warning: str) -> None:
    assert warning in notes(release(values))


def test_notes_say_that_a_changed_password_is_not_yet_roots(tmp_path: Path) -> None:
    chart = cluster_of(tmp_path, release(auth(rbac={"rootPassword": "old"})))
    assert "root-password --file" in notes(release(auth(rbac={"rootPassword": "new"}), chart=chart))
    assert "root-password --file" not in notes(release(auth(rbac={"rootPassword": "old"}), chart=chart))
