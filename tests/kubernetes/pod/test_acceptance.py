"""The first days of three members with TLS and users."""

from framework.waiting import until

from kubernetes.pod.harness import installers
from kubernetes.pod.harness.checks import no_restart, quorum_is_spared, same_members
from kubernetes.pod.harness.release import Release
from kubernetes.pod.harness.variants import variants
from kubernetes.pod.node.images import CHART
from kubernetes.pod.test_failures import kill_the_leader, lose_a_volume
from kubernetes.pod.test_security import refusal_without_user

NO_REGISTRY = "registry.invalid"
FILES = {"certFilename": "tls.crt", "certKeyFilename": "tls.key"}
CANNOT_PULL = ("ErrImagePull", "ImagePullBackOff")


def security(at: Release) -> dict:
    """The values of `auth`. A release that is rendered without a cluster requires Secrets that exist already."""
    if not at.is_rendered:
        return {"enabled": True}
    once = at.values_file({"replicaCount": 3, "auth": {"enabled": True, "generateWithoutCluster": True}})
    templates = [f"--show-only=templates/auth/{it}.yaml" for it in ("certificates", "credentials")]
    installers.apply(at.namespace, installers.render(at.namespace, at.name, CHART, once, *templates))
    return {
        "enabled": True,
        "client": {"existingSecret": f"{at.stateful_set}-client-tls", **FILES},
        "peer": {"existingSecret": f"{at.stateful_set}-peer-tls", **FILES},
        "rbac": {"existingSecret": at.stateful_set, "existingSecretPasswordKey": "etcd-root-password"},
    }


def cannot_pull(at: Release) -> list[int]:
    return [n for n, pod in at.pods().items() if any(it.waits_for in CANNOT_PULL for it in pod.containers.values())]


@variants("rendered")
def test_first_days(at: Release) -> None:
    at.apply({"replicaCount": 3, "auth": security(at), "image": {"registry": NO_REGISTRY}})
    until(lambda: len(cannot_pull(at)) == 3, "no pod can pull its image")
    with at.step("three members with `auth.enabled` cannot pull their images; an upgrade corrects the registry"):
        at.apply({"image": {"registry": ""}})
        assert not at.is_strict
        at.rollout_status()
    until(lambda: "user name is empty" in refusal_without_user(at), "a call without a user is refused")
    at.start_load()
    if not at.is_rendered:
        at.test()

    with same_members(at), quorum_is_spared(at), at.step("a wrong image of core stops at one pod, and is corrected"):
        before = at.pods()
        at.apply({"core": {"image": {"registry": NO_REGISTRY}}})
        (first,) = until(lambda: cannot_pull(at), "a pod cannot pull its image")
        with no_restart(at, *(it for it in before if it != first)):
            at.writes_go_on()
            at.apply({"core": {"image": {"registry": ""}}})
            at.settle()
    kill_the_leader(at)
    lose_a_volume(at, "the leader's claim and pod are deleted", force=False)
