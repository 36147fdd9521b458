"""A parent chart replaces its dependency on Bitnami's etcd, by the commands of docs/deploy/bitnami.md."""

import json
import shutil
from pathlib import Path

import pytest
from framework import archives
from framework.commands import command
from framework.kubelets import CTR
from framework.pages import Page
from framework.waiting import until

from kubernetes.apiserver.api import names
from kubernetes.pod.harness import manual
from kubernetes.pod.harness.checks import fails
from kubernetes.pod.harness.etcdctl import etcdctl
from kubernetes.pod.harness.release import SMALL, Release
from kubernetes.pod.node.images import CHART

pytestmark = pytest.mark.extended

PAGE = Page("deploy/bitnami.md")
PROCEDURE = "docs/deploy/bitnami.md#replace-a-dependency"
STAND_IN = Path(__file__).with_name("etcd-chart")
# The stand-in's Secret has this password.
ROOT_USER = "root:etcd-password"


class Parent(Release):
    """The release `app`. The checks of `Release` apply to its dependency, whether that is etcd or metastore."""

    def __init__(self, beside: Release, helm: str) -> None:
        super().__init__(beside.namespace, "app")
        self.stateful_set, self.replicas, self.program = "app-etcd", 3, helm
        values = {"etcd": {**SMALL, "replicaCount": 3, "auth": {"rbac": {"create": True}}}}
        (self.directory / "yours.yaml").write_text(json.dumps(values))

    def access(self, ordinal: int) -> dict[str, str]:
        return {"ETCDCTL_USER": ROOT_USER}

    def depend_on(self, chart: Path, name: str) -> None:
        parent = self.directory / "app"
        shutil.rmtree(parent, ignore_errors=True)
        shutil.copytree(chart, parent / "charts" / name)
        dependency = {"name": name, "alias": "etcd", "version": "*"}
        manifest = {"apiVersion": "v2", "name": "app", "version": "1.0.0", "dependencies": [dependency]}
        (parent / "Chart.yaml").write_text(json.dumps(manifest))

    def run(self, commands: str, **variables: object) -> str:
        return manual.run(self, f'helm() {{ {self.program} "$@"; }}\n{commands}', **variables)

    def rename(self, old: str, new: str, prelude: str = "") -> None:
        self.run(prelude + PAGE.block("Rename the claims"), **{"from": old, "to": new})

    def claims(self) -> list[str]:
        return sorted(names(self.api.get(f"{self.namespace.path}/persistentvolumeclaims")))

    def served_keys(self) -> list[str]:
        """The keys that a client of the Service sees."""
        words = ("get", "", "--prefix", "--keys-only")
        return until(lambda: etcdctl(self.service_address(), *words, variables=self.access(0)), "it serves").split()


def install_etcd(app: Parent) -> None:
    image = app.directory / "etcd.tar"
    archives.write(image, ["localhost/etcd:1"], {f"bin/{it}": Path(shutil.which(it)) for it in ("etcd", "etcdctl")})
    command(*CTR, "import", image)
    app.depend_on(STAND_IN, "etcd")
    app.run("helm install app ./app --values yours.yaml && kubectl rollout status statefulset/app-etcd")
    for words in (("put", "old", "a"), ("user", "add", ROOT_USER), ("user", "grant-role", "root", "root")):
        etcdctl(app.pod(0).address, *words)
    etcdctl(app.pod(0).address, "auth", "enable")


def killed_at(words: str) -> str:
    """A prelude that ends a block at the first kubectl that begins with these words."""
    return f'kubectl() {{ [[ $* != "{words}"* ]] && command kubectl "$@"; }}\n'


def replace_and_go_back(at: Release, helm: str) -> None:
    app = Parent(at, helm)
    check, save, upgrade = PAGE.blocks("Replace a dependency")
    plain_upgrade = "helm upgrade app ./app --values yours.yaml"
    install_etcd(app)
    app.depend_on(CHART, "metastore")

    services = app.kubectl("get", "services", "--output=json")
    for commands in (check, plain_upgrade):
        (reason,) = [it for it in fails(lambda it=commands: app.run(it)).splitlines() if it.startswith("- ")]
        assert reason.startswith("- the StatefulSet app-etcd exists") and PROCEDURE in reason, reason
    render = "helm template app ./app --values yours.yaml --skip-tests"
    render += " --set etcd.auth.generateWithoutCluster=true,etcd.auth.peer.secureTransport=true"
    assert 'StatefulSet "app-etcd" is invalid' in fails(
        lambda: app.run(f"{render} | kubectl apply --dry-run=server -f -")
    )
    assert app.kubectl("get", "services", "--output=json") == services and app.served_keys() == ["old"]

    with app.step(f"the manual's steps replace the dependency, with {helm}"):
        _, hash_of_etcd, revision = app.run(save, options=f"--user={ROOT_USER}").splitlines()[-1].split(", ")
        fails(lambda: app.rename("data", "bitnami", killed_at("patch pv")))
        assert app.served_keys() == ["old"], "etcd was stopped without the permission to patch volumes"
        fails(lambda: app.rename("data", "bitnami", killed_at("delete pvc")))
        refusal = fails(lambda: app.run(plain_upgrade))
        assert "the pods would get etcd's claims" in refusal and PROCEDURE in refusal, refusal
        for _ in range(2):
            app.rename("data", "bitnami")
        app.run(upgrade)
    for ordinal in range(3):
        assert app.etcdctl(ordinal, "endpoint", "hashkv", f"--rev={revision}").split(", ")[1] == hash_of_etcd
    assert f"root:{app.secret('')['etcd-root-password'].decode()}" == ROOT_USER
    assert "user name is empty" in fails(lambda: etcdctl(app.pod(0).address, "get", "old"))
    app.ask(0, "put", "new", "b")
    assert "immutable" in fails(lambda: app.rename("data", "bitnami"))
    assert app.is_settled() and app.served_keys() == ["new", "old"]

    of_metastore = app.disk(0)
    app.rename("data", "metastore")
    app.rename("bitnami", "data")
    app.run(PAGE.block("Go back to Bitnami's chart"), revision=1)
    assert app.served_keys() == ["old"] and len(app.members()) == 3
    assert app.claims() == [f"{prefix}-app-etcd-{it}" for prefix in ("data", "metastore") for it in range(3)]
    assert (of_metastore / "data" / "IDENTITY").exists()


def test_replace_dependency(at: Release) -> None:
    replace_and_go_back(at, "helm4")


def test_replace_dependency_with_helm3(at: Release) -> None:
    replace_and_go_back(at, "helm3")
