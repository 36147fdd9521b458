"""A standby: its credentials, the way to its source, `helm test`, its promotion, and refusals."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from kubernetes.chart.helm import notes, reasons, release, rendered, value_set
from kubernetes.chart.running import refusal_of_a_standby
from kubernetes.chart.test_backup import access, added_egress, source_of
from kubernetes.chart.test_quorum import in_cluster
from kubernetes.chart.test_values import merged
from kubernetes.chart.values_yaml import CHART

ALL = value_set("standby")
URL = "https://old:2379"
PAIR = {"existingSecret": "a", "caFilename": "", "certFilename": "b", "certKeyFilename": "c"}
CERTIFIED = {"secureTransport": True, "existingSecret": "d", "enableAuthentication": True}
NO_USERS = {"enabled": False}
PEERS = [{"namespaceSelector": {}}]


def following(*urls: str, **values: object) -> dict:
    return {"follow": {"urls": list(urls or [URL]), **values}}


def tcp(*ports: int) -> list[dict]:
    return [{"port": it, "protocol": "TCP"} for it in ports]


def files(values: dict) -> dict[str, tuple[str, str]]:
    """The Secret and the key behind each of core's METASTORE_FOLLOW_…_FILE."""
    core, found = access(release(values), "core"), {}
    for name, path in core["env"].items():
        if short := re.fullmatch(r"METASTORE_FOLLOW_(\w+)_FILE", name):
            secret = source_of(core, name)["secret"]
            (key,) = [it["key"] for it in secret["items"] if it["path"] == Path(path).name]
            found[short[1]] = (secret["secretName"], key)
    return found


def test_only_core_mounts_the_credentials_and_a_changed_secret_reaches_it() -> None:
    assert files(ALL) == {
        "PASSWORD": ("old-root", "etcd-root-password"),
        "TRUSTED_CA": ("old-tls", "ca.crt"),
        "CERT": ("old-tls", "client.crt"),
        "KEY": ("old-tls", "client.key"),
    }
    chart = release(ALL)
    assert chart.variables()["METASTORE_FOLLOW_USER"] == "root"
    assert "old-" not in str(access(chart, "sidecar")["mounts"]) and "subPath" not in rendered(chart)


def test_a_ca_and_a_client_certificate_each_work_alone() -> None:
    ca = following(tls={"existingSecret": "a"})
    assert files(ca) == {"TRUSTED_CA": ("a", "ca.crt")}
    (volume,) = [it for it in release(ca).pod()["volumes"] if "secret" in it]
    assert len(volume["secret"]["items"]) == 1, "the source's private key may be in the same Secret"
    assert files(following(tls=PAIR, allowUnauthenticated=True)) == {"CERT": ("a", "b"), "KEY": ("a", "c")}


def test_only_the_value_of_the_standby_permits_callers_without_a_credential() -> None:
    permission = "METASTORE_ALLOW_UNAUTHENTICATED"
    assert release(following(tls=PAIR, allowUnauthenticated=True)).variables()[permission] == "true"
    certified = {"rbac": {"create": False, "allowNoneAuthentication": True}, "client": CERTIFIED}
    assert permission not in release(following(tls=PAIR) | {"auth": certified}).variables()


def test_without_urls_the_pods_need_no_secret_of_the_source() -> None:
    left = {"follow": ALL["follow"] | {"urls": "", "forward": ""}, "networkPolicy": ALL["networkPolicy"]}
    assert rendered(release(left)) == rendered(release())


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ({}, [{"ports": tcp(2379, 443)}]),
        ({"source": {"ports": [7], "to": PEERS}}, [{"ports": tcp(7), "to": PEERS}]),
    ],
)
def test_the_policy_lets_out_the_source_and_no_more(policy: dict, expected: list[dict]) -> None:
    assert (
        added_egress(following(URL, "https://b:2379/", "https://[fd00::1]:443") | {"networkPolicy": policy}) == expected
    )


@pytest.mark.parametrize("peers", [[], PEERS])
def test_the_tunnel_of_a_mesh_leads_only_to_listed_peers(peers: list[dict]) -> None:
    policy = {"serviceMesh": {"type": "istio-ambient"}, "source": {"to": peers}}
    *tunnels, _to_members = [
        it for it in added_egress(following() | {"networkPolicy": policy}) if tcp(15008) == it["ports"]
    ]
    assert [it["to"] for it in tunnels] == ([peers] if peers else [])


REFUSAL = "this cluster is a read-only standby, and"


@pytest.mark.parametrize(
    ("error", "calls"),
    [(REFUSAL, ["get", "get"]), ("no leader", ["get", "endpoint"])],
)
def test_helm_test_only_reads_at_a_standby_that_refuses_writes(error: str, calls: list[str], tmp_path: Path) -> None:
    (script,) = release(ALL).one("Pod")["spec"]["containers"][0]["args"]
    (tmp_path / "password").write_text("secret")
    prelude = f"""
        KEY=a PASSWORD_FILE=password
        etcdctl() {{ echo "$ETCDCTL_PASSWORD $1" >>calls; [ "$2" = --consistency=s ] || ! echo "{error}" >&2; }}
    """
    done = subprocess.run(["sh", "-ceu", prelude + script], cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert (tmp_path / "calls").read_text().splitlines() == [f"secret {it}" for it in calls]
    assert (done.returncode == 0) == ("passed: " in done.stdout) == ("standby" in error)


def test_a_standby_refuses_a_read_with_the_words_that_helm_test_expects(core_binary: Path, tmp_path: Path) -> None:
    assert REFUSAL in refusal_of_a_standby(core_binary, tmp_path)


REFUSED = [
    (following("old:2379"), "follow.urls[0] does not begin with http://"),
    (following(URL, "https://root:hidden@old:2379"), "follow.urls[1] contains credentials"),
    (following("https://old"), "follow.urls[0] is not one host with a port"),
    (following("https://old:65536"), "follow.urls[0] is not one host with a port"),
    (following(f"{URL},{URL}"), "follow.urls[0] is not one host with a port"),
    ({"follow": {"urls": "https://root:hidden@old:2379"}}, "follow.urls is no list: write a list of URLs"),
    (following("http://store-metastore:2379"), "follow.urls[0] leads to this release itself"),
    (following("http://store-metastore-1.store-metastore-headless.shop.svc.cluster.local.:1"), "follow.urls[0] leads"),
    (following("http://localhost:2379"), "follow.urls[0] leads to this release itself"),
    (following("http://old:2379", tls={"existingSecret": "a"}), "follow.urls[0] begins with http://"),
    (following(user="root"), "follow.user has no password"),
    (following(user="root:hidden"), "follow.user contains a colon"),
    (following(existingSecret="a"), "follow.existingSecret is a password without a user"),
    (following(tls={"existingSecret": "a", "certFilename": "b"}), "follow.tls has only one of"),
    (following(tls=PAIR) | {"auth": NO_USERS}, "follow.tls presents a certificate to the source, but"),
    (
        following(tls=PAIR) | {"auth": NO_USERS | {"client": CERTIFIED | {"allowPlainText": True}}},
        "follow.tls presents a certificate to the source, but",
    ),
    (following(tls={"caFilename": "b"}), "follow.tls names keys, but no Secret"),
    (following(tls={"existingSecret": "a", "caFilename": ""}), "follow.tls.existingSecret is set, but none"),
    (following() | {"restore": {"from": "s3://a", "token": "a"}}, "follow.urls and restore.from are both set"),
    (following() | {"auth": {"enabled": True, "generateWithoutCluster": True}}, "follow.urls is set, and the chart"),
    (following(promote="a"), "follow.promote and follow.urls are both set"),
    ({"follow": {"promote": "a"}, "restore": {"from": "s3://a", "token": "a"}}, "follow.promote and restore.from"),
    ({"follow": {"promote": "a"}, "persistence": {"enabled": False}}, "follow.promote is set, but persistence"),
    ({"follow": {"promote": "true"}}, 'follow.promote is "true": write the hexadecimal cluster id'),
    ({"follow": {"promote": 1234}}, "follow.promote is 1234: write the hexadecimal cluster id"),
    ({"extraEnvVars": [{"name": "METASTORE_FOLLOW", "value": URL}]}, "extraEnvVars: METASTORE_FOLLOW is set by"),
]


@pytest.mark.parametrize(("values", "sentence"), REFUSED, ids=[it[1][:45] for it in REFUSED])
def test_a_refusal_names_the_value_and_shows_no_secret(values: dict, sentence: str) -> None:
    (reason,) = reasons(release(values))
    assert reason.startswith(sentence) and "hidden" not in reason


def test_a_release_of_the_same_name_elsewhere_may_be_the_source() -> None:
    hosts = ["store-metastore.other", "store-metastore.shop.svc.clusterset.local", "old-store-metastore"]
    assert reasons(release(following("http://localhost:12379", *(f"http://{it}:2379" for it in hosts)))) == []


def test_a_primary_keeps_its_generated_password_when_it_gets_a_source(tmp_path: Path) -> None:
    users = {"auth": {"rbac": {"create": True}, "generateWithoutCluster": True}}
    secret = release(users).one("Secret")
    assert release(users | following(), chart=in_cluster(tmp_path, [secret])).one("Secret") == secret


@pytest.mark.parametrize(
    ("before", "pods", "after", "replicas", "sentence"),
    [
        ("", 3, "a", 1, "and pods exist"),
        ("b", 1, "a", 1, "and pods exist"),
        ("", 0, "a", 3, "the other pods would start with the standby's data"),
        ("", 0, "a", 1, ""),
        ("a", 1, "a", 3, ""),
        ("a", 3, "", 3, ""),
    ],
)
def test_a_promotion_begins_with_pod_0_alone(
    before: str, pods: int, after: str, replicas: int, sentence: str, tmp_path: Path
) -> None:
    installed = release({"follow": {"promote": before}}).one("StatefulSet") | {"status": {"replicas": pods}}
    chart = in_cluster(tmp_path, [installed])
    found = reasons(release({"follow": {"promote": after}, "replicaCount": replicas}, chart=chart))
    assert [sentence in it for it in found] == ([True] if sentence else [])


def test_the_notes_have_the_commands_and_say_whose_users_count() -> None:
    said = notes(release(ALL))
    assert "--namespace shop exec store-metastore-0 --container core -- metastore-core take-over --check\n" in said
    assert "--save-to /var/lib/metastore/etcd\n" in said and "its source's users" not in said
    assert "Set auth.rbac.existingSecret" in notes(release(following(user="a", existingSecret="a")))
    assert "clients need no password here" in notes(release(following() | {"auth": ALL["auth"]}))
    assert "--set follow.promote=" in notes(release({"follow": {"promote": "a"}}))


def test_the_values_in_the_manual_are_accepted() -> None:
    (block,) = re.findall(r"```yaml\n(.*?)```", (CHART.parents[1] / "docs/deploy/sites.md").read_text(), re.DOTALL)
    values = merged(yaml.safe_load(block), {"auth": {"generateWithoutCluster": True}})
    assert reasons(release(values, name="second")) == []
