"""A new release requires a credential, and no default locks out the clients or the members of an existing one."""

import json
import re
import subprocess
from pathlib import Path

import kubernetes_validate
import pytest

from kubernetes.chart.helm import HELMS, Release, changes, notes, reasons, release
from kubernetes.chart.stage import merged
from kubernetes.chart.test_auth import SERVICES, added, auth, file_of
from kubernetes.chart.test_quorum import NAME, THREE, in_cluster

NO_USERS = auth(THREE, rbac={"create": False})
OWN_PEERS = {"secureTransport": True, "existingSecret": "members"}
MUTUAL_TLS = {"PEER_CLIENT_CERT_AUTH": "true", "LISTEN_PEER_URLS": "https://0.0.0.0:2380"}
PASSWORD = {"ROOT_PASSWORD_FILE": "/etc/metastore/root/password"}
YEAR_SECONDS = 365 * 24 * 3600


class Namespace:
    """The objects that `lookup` finds, and the releases that leave them."""

    def __init__(self, directory: Path, helm: str) -> None:
        self.directory, self.helm, self.renders = directory, helm, 0
        self.objects: dict[str, dict] = {}

    def render(self, values: dict) -> Release:
        self.renders += 1
        chart = in_cluster(self.directory / str(self.renders), [SERVICES, *self.objects.values()])
        return release(values, helm=self.helm, chart=chart, is_open=False)

    def add(self, kind: str, name: str, **fields: object) -> None:
        self.objects[f"{kind}/{name}"] = merged({"kind": kind, "metadata": {"name": name}}, fields)

    def apply(self, values: dict) -> Release:
        """Secrets and claims stay, as in Kubernetes."""
        chart = self.render(values)
        owner = {"metadata": {"annotations": {"meta.helm.sh/release-name": chart.name}}}
        for key, it in chart.by_id().items():
            if it["kind"] in ("StatefulSet", "Secret", "ConfigMap"):
                self.objects[key] = merged(it, owner)
        spec = chart.one("StatefulSet")["spec"]
        for ordinal in range(spec["replicas"] if "volumeClaimTemplates" in spec else 0):
            labels = spec["selector"]["matchLabels"]
            self.add("PersistentVolumeClaim", f"data-{NAME}-{ordinal}", metadata={"labels": labels})
        return chart

    def delete(self, kind: str) -> None:
        self.objects = {key: it for key, it in self.objects.items() if it["kind"] != kind}

    def forget_records(self) -> None:
        """0.4.0 has written none."""
        for it in self.objects.values():
            it["metadata"].get("annotations", {}).pop("metastore/access", None)


@pytest.fixture
def helm() -> str:
    return "helm4"


@pytest.fixture
def shop(tmp_path: Path, helm: str) -> Namespace:
    return Namespace(tmp_path, helm)


def first_advice(reason: str) -> dict:
    """The first value that a reason says to set."""
    found = re.search(r"(?:set|with) (auth[\w.]+)=([\w-]+)", reason)
    assert found, reason
    values = json.loads(found[2]) if found[2] in ("true", "false") else found[2]
    for key in reversed(found[1].split(".")):
        values = {key: values}
    return values


@pytest.mark.parametrize("helm", HELMS)
def test_a_new_release_has_a_password_and_mutual_tls_and_an_upgrade_keeps_them(shop: Namespace) -> None:
    first = shop.apply({})
    assert added(first).items() >= (PASSWORD | MUTUAL_TLS).items()
    assert first.variables()["METASTORE_LISTEN_CLIENT_URLS"] == "http://0.0.0.0:2379"
    for it in first.objects():
        kubernetes_validate.validate(it, "1.36.0", strict=True)
    assert changes(first, shop.apply({})) == set()
    assert not [it for it in changes(first, shop.apply(THREE)) if it.startswith("Secret/") or ".env[" in it]


def test_certificates_that_nobody_has_chosen_last_as_long_as_their_ca(shop: Namespace, tmp_path: Path) -> None:
    def lasts(values: dict, years: int) -> bool:
        certificate = file_of(shop.render(values), tmp_path, "peer-tls", "tls.crt")
        command = ["openssl", "x509", "-in", str(certificate), "-checkend", str(years * YEAR_SECONDS)]
        return "will not expire" in subprocess.run(command, capture_output=True, text=True, check=False).stdout

    assert lasts({}, 9)
    assert not lasts(auth(enabled=True), 3) and not lasts(auth(certificates={"days": 7}), 1)


def test_the_notes_of_a_new_release_show_how_to_log_in(shop: Namespace) -> None:
    text = notes(shop.render({"networkPolicy": {"enabled": False}}))
    assert f'export ETCDCTL_USER=root ETCDCTL_PASSWORD="$(kubectl --namespace shop get secret {NAME} ' in text
    assert "all keys" not in text


def test_members_with_their_own_certificates_require_them_by_default(shop: Namespace) -> None:
    assert added(shop.render(auth(peer=OWN_PEERS))).items() >= MUTUAL_TLS.items()


# Each is refused with the default, after an installation with `auth.enabled=false` and these values.
EARLIER = {
    "open": {},
    "three-open": THREE,
    "scaled-to-0": {"replicaCount": 0},
    "without-volumes": {"persistence": {"enabled": False}},
    "password": auth(THREE, rbac={"rootPassword": "a"}),
    "client-certificates": auth(NO_USERS, client={"secureTransport": True, "enableAuthentication": True}),
    "no-peer-ca": auth(THREE, rbac={"existingSecret": "root"}, peer=OWN_PEERS),
}


@pytest.mark.parametrize("values", EARLIER.values(), ids=EARLIER)
def test_an_upgrade_that_could_lock_out_is_refused_with_values_that_change_nothing(
    values: dict, shop: Namespace
) -> None:
    before = shop.apply(auth(values, enabled=False))
    found = reasons(shop.render(values))
    assert found
    assert changes(before, shop.render(merged(values, *map(first_advice, found)))) == set()


@pytest.mark.parametrize("more", [{}, {"extraEnvVarsCM": "theirs"}], ids=str)
@pytest.mark.parametrize("chosen", [auth(enabled=True), auth(rbac={"existingSecret": "root"})], ids=str)
def test_an_upgrade_that_forgets_the_values_is_refused(chosen: dict, more: dict, shop: Namespace) -> None:
    before = shop.apply(merged(THREE, more, chosen))
    (reason,) = reasons(shop.render(THREE | more))
    assert shop.render(merged(THREE, more, first_advice(reason))).pod() == before.pod()


@pytest.mark.parametrize("is_uninstalled", [False, True])
@pytest.mark.parametrize(
    "values", [auth(THREE, enabled=False), NO_USERS, auth(THREE, rbac={"enabled": False})], ids=str
)
def test_values_that_choose_to_run_open_keep_working(values: dict, is_uninstalled: bool, shop: Namespace) -> None:
    before = shop.apply(auth(THREE, enabled=False))
    if is_uninstalled:
        shop.delete("StatefulSet")
    assert changes(before, shop.render(values)) == set()


def test_members_of_a_new_release_without_users_get_tls_and_keep_it(shop: Namespace) -> None:
    first = shop.apply(NO_USERS)
    assert added(first).items() >= MUTUAL_TLS.items() and "ROOT_PASSWORD_FILE" not in added(first)
    assert changes(first, shop.apply(NO_USERS)) == set()
    shop.delete("StatefulSet")
    assert changes(first, shop.apply(NO_USERS)) == set()


def test_a_single_member_that_chooses_users_gets_tls_at_once(shop: Namespace) -> None:
    shop.apply(auth(enabled=False))
    assert added(shop.render(auth(rbac={"create": True}))).items() >= (PASSWORD | MUTUAL_TLS).items()


def test_an_open_release_reaches_the_defaults_in_steps(shop: Namespace) -> None:
    shop.apply(auth(THREE, enabled=False))
    for step in ("listen", "advertise", ""):
        shop.apply(auth(THREE, rbac={"create": True}, peer={"migration": step}))
    assert added(shop.render(THREE)).items() >= (PASSWORD | MUTUAL_TLS).items()


@pytest.mark.parametrize("helm", HELMS)
def test_a_default_release_is_installed_again_on_its_claims(shop: Namespace) -> None:
    first = shop.apply(THREE)
    shop.delete("StatefulSet")
    (reason,) = reasons(shop.render(auth(THREE, enabled=False)))
    assert "have used TLS" in reason
    assert changes(first, shop.apply(THREE)) == set()


@pytest.mark.parametrize("has_old_secrets", [False, True])
@pytest.mark.parametrize("is_recorded", [False, True])
def test_kept_claims_count_as_an_upgrade(has_old_secrets: bool, is_recorded: bool, shop: Namespace) -> None:
    if has_old_secrets:
        shop.apply(auth(rbac={"create": True}, peer={"secureTransport": is_recorded}))
        shop.delete("StatefulSet")
        shop.delete("PersistentVolumeClaim")
    before = shop.apply(auth(THREE, enabled=False))
    shop.delete("StatefulSet")
    if not is_recorded:
        shop.forget_records()
    found = reasons(shop.render(THREE))
    assert found and all(f"data-{NAME}-2" in it for it in found)
    assert shop.render(merged(THREE, *map(first_advice, found))).pod() == before.pod()

    (reason,) = reasons(shop.render(auth(THREE, enabled=True)))
    shop.apply(merged(auth(THREE, enabled=True), first_advice(reason)))
    shop.apply(auth(THREE, enabled=True))


@pytest.mark.parametrize(
    ("claim", "is_kept"),
    [
        ({"status": {"phase": "Bound"}}, True),
        ({"status": {"phase": "Pending"}, "spec": {"volumeName": "old"}}, True),
        ({"status": {"phase": "Pending"}, "spec": {"dataSource": {"kind": "VolumeSnapshot"}}}, True),
        ({"status": {"phase": "Pending"}}, False),
        ({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}, False),
    ],
    ids=str,
)
def test_an_existing_claim_counts_if_it_may_contain_data(claim: dict, is_kept: bool, shop: Namespace) -> None:
    shop.add("PersistentVolumeClaim", "mine", **claim)
    values = {"persistence": {"existingClaim": "mine"}}
    assert bool(reasons(shop.render(values))) == is_kept
    assert not reasons(shop.render(auth(values, rbac={"create": True}, peer={"secureTransport": True})))


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(
    ("values", "missing"),
    [
        ({}, ["auth.rbac.existingSecret", "auth.peer.secureTransport"]),
        ({"generateWithoutCluster": True}, ["auth.rbac.existingSecret", "auth.peer.secureTransport"]),
        ({"rbac": {"create": False}}, ["auth.peer.secureTransport"]),
        ({"rbac": {"existingSecret": "root"}, "certManager": {"enabled": True}}, ["auth.peer.secureTransport"]),
        ({"peer": {"secureTransport": False}}, ["auth.rbac.existingSecret"]),
        ({"rbac": {"existingSecret": "root"}, "peer": OWN_PEERS}, ["auth.peer.enableAuthentication"]),
        ({"rbac": {"existingSecret": "root"}, "peer": OWN_PEERS | {"enableAuthentication": True}}, []),
        ({"rbac": {"create": False}, "peer": {"secureTransport": False}}, []),
        ({"enabled": False}, []),
        ({"enabled": "false"}, []),
    ],
    ids=str,
)
def test_without_a_cluster_the_values_must_choose(values: dict, missing: list[str], helm: str) -> None:
    found = reasons(release({"auth": values}, helm=helm, is_open=False))
    assert [re.findall(r": set ([\w.]+)", it)[0] for it in found] == missing
