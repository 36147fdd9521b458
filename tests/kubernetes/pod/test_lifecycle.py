"""Releases come and go."""

import pytest
import yaml
from framework.commands import Failed
from framework.pages import Page, filled
from framework.waiting import throughout, until

from kubernetes.apiserver.api import names
from kubernetes.apiserver.workloads import missing
from kubernetes.pod.harness import installers, manual
from kubernetes.pod.harness.checks import no_restart, same_members
from kubernetes.pod.harness.release import SMALL, Release
from kubernetes.pod.node.images import CHART

pytestmark = pytest.mark.extended


def test_two_releases(at: Release) -> None:
    other = at.another("other")
    other.apply({"replicaCount": 3})
    at.install()
    other.settle()
    other.start_load()
    with same_members(other), at.step("one of two releases in a namespace loses a volume"):
        at.wipe(0)
    assert at.cluster_id != other.cluster_id
    assert not at.stored_writes(0, other.load)


def test_reinstall(at: Release) -> None:
    at.values = SMALL
    at.install()
    # The load does not look the Service up again.
    same_address = {"service": {"clusterIP": at.service_address()}}
    with same_members(at), at.step("`helm uninstall`, and `helm install` on the kept volumes"):
        at.helm("uninstall", at.name)
        until(lambda: not at.pods(), "the pods have ended")
        at.apply(same_address)


def test_reinstall_without_auth(at: Release) -> None:
    at.install(3, {"auth": {"enabled": True}})
    same_address = {"service": {"clusterIP": at.service_address()}}
    with same_members(at), at.step("`helm install` on the kept volumes forgets `auth.enabled`; an upgrade corrects it"):
        at.helm("uninstall", at.name)
        until(lambda: not at.pods(), "the pods have ended")
        forgetting = {**same_address, "auth": {"enabled": False}}
        assert "have used TLS" in at.refusal(forgetting)
        # Without these Secrets, the chart cannot know.
        kept = at.kubectl("get", "secret", at.stateful_set, f"{at.stateful_set}-peer-ca", "--output=json")
        at.namespace.run("kubectl", "delete", "--filename=-", stdin=kept)
        at.apply(forgetting)
        until(lambda: all(at.pod(it)["core"].starts for it in range(3)), "the pods run")
        throughout(20, lambda: not any(it.is_ready for it in at.pods().values()), "no pod is ready")
        at.namespace.run("kubectl", "create", "--filename=-", stdin=kept)
        at.apply({"auth": {"enabled": True}})


def test_immutable_claim_template(at: Release) -> None:
    """The chart compares its claim template with the one that the API server has stored."""
    selector = {"matchLabels": {}, "matchExpressions": [{"key": "a", "operator": "Exists", "values": []}]}
    persistence = {"storageClass": "-", "labels": {"a": "1"}, "annotations": {"b": ""}, "selector": selector}
    at.apply({"replicaCount": 0, "persistence": persistence})
    at.apply({"logLevel": "debug"})
    services = at.kubectl("get", "services", "--output=json")
    for key, value in {"storageClass": "", "labels": {"a": "2"}, "accessModes": ["ReadWriteMany"]}.items():
        refusal = at.refusal({"persistence": {key: value}, "service": {"ports": {"client": 7379}}})
        assert f"- persistence.{key} is" in refusal, refusal
    assert at.kubectl("get", "services", "--output=json") == services


def test_template_and_apply(at: Release) -> None:
    """The second apply changes what the pod of `helm test` mounts, which Kubernetes would refuse."""
    block = Page("deploy/kubernetes.md").block("GitOps tools")
    at.kubectl("create", "secret", "generic", "root", "--from-literal=etcd-root-password=word")
    at.replicas = 1
    for values in ({}, {"auth": {"rbac": {"existingSecret": "root"}}}):
        manual.run(at, filled(block, {"yours.yaml": at.values_file(values)}))
        at.rollout_status()
    assert at.root_password() == "word"
    at.etcdctl(0, "put", "a", "b")
    assert at.namespace.pods.every() == at.history(), "there is a pod that is no member"


def life(at: Release, helm: str) -> None:
    """Each command has `--wait`, so the pod must be ready when it returns."""

    def run(*words: object) -> None:
        at.namespace.run(helm, *words, "--wait", "--timeout=300s")

    def upgrade(value: str) -> None:
        run("upgrade", at.name, CHART, "--reset-then-reuse-values", f"--set={value}")

    def is_kept() -> bool:
        return at.etcdctl(0, "get", "--print-value-only", "kept").strip() == "by the first pod"

    values, at.replicas = at.values_file({}), 1
    with at.step(f"`{helm} install`"):
        run("install", at.name, CHART, f"--values={values}")
        at.etcdctl(0, "put", "kept", "by the first pod")
    first = at.pod()
    rendered = installers.render(at.namespace, at.name, CHART, values, "--show-only=templates/statefulset.yaml")
    differences = list(missing(yaml.safe_load(rendered)["spec"]["template"]["spec"], first.spec, "spec"))
    assert not differences, f"the pod is not what the chart renders: {differences}"
    assert "passed: " in at.namespace.run(helm, "test", at.name, "--logs")

    with at.step("an upgrade that replaces the pod"):
        upgrade("core.maxTxnOps=7")
        assert at.pod() is not first and is_kept() and at.pod()["core"].variables()["METASTORE_MAX_TXN_OPS"] == "7"
    with no_restart(at, 0), at.step("an upgrade that does not, and one that the chart refuses"):
        upgrade("sidecar.disk.warnFree=99%")
        until(lambda: "METASTORE_DISK_WARN_FREE" in at.pod().logs("sidecar"), "the sidecar has reloaded the setting")
        try:
            upgrade("persistence.size=2Gi")
        except Failed as refused:
            assert "cannot change: expand the claim itself" in str(refused), refused
        else:
            raise AssertionError("a changed claim template was accepted")
    with at.step("a rollback"):
        run("rollback", at.name, 1)
        assert is_kept() and "METASTORE_MAX_TXN_OPS" not in at.pod()["core"].variables()
    with at.step("uninstall, and install on the kept claim"):
        run("uninstall", at.name)
        until(lambda: not at.pods(), "the pod has ended")
        assert all(it["core"].exits == it["sidecar"].exits == [0] for it in at.history())
        assert names(at.api.get(f"{at.namespace.path}/persistentvolumeclaims")) == [f"data-{at.pod_name(0)}"]
        run("install", at.name, CHART, f"--values={values}")
        assert is_kept()


def test_life_with_helm3(at: Release) -> None:
    life(at, "helm3")


def test_life_with_helm4(at: Release) -> None:
    life(at, "helm4")
