"""One member: what kubelet does with its probes, its containers and its settings."""

import json
import os
import re
import signal
import time

import pytest
from framework.waiting import throughout, until

from kubernetes.pod.harness.checks import no_restart
from kubernetes.pod.harness.pods import Container, Pod
from kubernetes.pod.harness.release import Release
from kubernetes.pod.harness.variants import variants
from kubernetes.pod.node import images
from kubernetes.pod.node.volumes import quantity

WRITES_PER_SECOND = 50
IS_REAL = bool(os.environ.get("METASTORE_POD_REAL"))
# For how long core may not answer before liveness fails, and for how long kubelet tolerates the failure.
WINDOW_SECONDS, BUDGET_SECONDS = (60, 120) if IS_REAL else (10, 10)
QUICK_LIVENESS = {
    "sidecar": {"livenessWindow": "10s"},
    "core": {"livenessProbe": {"periodSeconds": 2, "failureThreshold": 5, "terminationGracePeriodSeconds": 10}},
}
LIVENESS = {} if IS_REAL else QUICK_LIVENESS
TYPO = "METASTORE_ELECTON_TIMEOUT"
# The chart cannot see the typo.
WRONG = {
    "extraEnvVarsCM": "theirs",
    "extraDeploy": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "theirs"}, "data": {TYPO: "3s"}}],
}


def serving(at: Release, values: dict | None = None) -> Pod:
    at.writes_per_second = WRITES_PER_SECOND
    at.install(1, values)
    return at.pod()


def kill(container: Container) -> None:
    starts = container.starts
    container.signal(signal.SIGKILL)
    until(lambda: container.starts > starts, f"{container.spec['name']} is restarted")


def assert_confined(container: Container) -> None:
    """The kernel reports the rights and limits of the spec."""
    status = dict(line.split(":\t", 1) for line in container.proc("status").splitlines() if ":\t" in line)
    assert status["Uid"].split() == ["65532"] * 4 and "65532" in status["Groups"].split()
    assert int(status["CapEff"], 16) == int(status["CapBnd"], 16) == 0
    assert status["NoNewPrivs"] == "1" and status["Seccomp"] == "2"
    is_read_only = {it[1]: it[3].startswith("ro") for it in map(str.split, container.proc("mounts").splitlines())}
    assert is_read_only["/"]
    for mount in container.spec["volumeMounts"]:
        assert is_read_only[mount["mountPath"]] == mount.get("readOnly", False), mount
    limit = container.memory("memory.limit_in_bytes", "memory.max")
    assert int(limit) == quantity(container.spec["resources"]["limits"]["memory"])


@variants("metastore", default=pytest.mark.gate)
def test_install(at: Release) -> None:
    at.values, at.writes_per_second = {}, WRITES_PER_SECOND
    with at.step("`helm install` with no values"):
        at.apply({})
    at.start_load()
    at.test()
    pod = at.pod()
    assert pod["sidecar"].last.started < pod["core"].last.started, "core started before the sidecar"
    for container in pod.containers.values():
        assert_confined(container)


@variants("metastore")
def test_hang_for_good(at: Release) -> None:
    pod = serving(at, LIVENESS)
    with at.step(f"core hangs for good; liveness has a window of {WINDOW_SECONDS} s and fails for {BUDGET_SECONDS} s"):
        pod["core"].signal(signal.SIGSTOP)
        stopped = time.time()
        until(lambda: pod["core"].starts == 2, "kubelet restarts core", 240 + WINDOW_SECONDS + BUDGET_SECONDS)
        assert pod["core"].last.started > stopped + WINDOW_SECONDS + 0.7 * BUDGET_SECONDS, "core was restarted early"
    throughout(WINDOW_SECONDS + 5, lambda: pod["core"].exits == [137], "core was restarted once")
    assert pod["sidecar"].starts == 1


@variants("metastore")
def test_hang_30_seconds(at: Release) -> None:
    pod = serving(at)
    with no_restart(at, 0), at.step("core hangs for 30 s"):
        pod["core"].signal(signal.SIGSTOP)
        time.sleep(30)
        until(lambda: not pod.is_ready, "the pod is not ready")
        pod["core"].signal(signal.SIGCONT)
    assert not [it for it in at.namespace.warnings() if "Liveness" in it and "has not answered" in it]


@variants("metastore")
def test_kill_core(at: Release) -> None:
    pod = serving(at)
    with at.step("`kill -9` of core"):
        kill(pod["core"])
    assert pod["core"].starts == 2 and pod["sidecar"].starts == 1


@variants("metastore")
def test_kill_sidecar(at: Release) -> None:
    pod = serving(at, LIVENESS)
    with at.step("`kill -9` of the sidecar"):
        kill(pod["sidecar"])
    throughout(BUDGET_SECONDS + 5, lambda: pod["core"].starts == 1 and pod["sidecar"].starts == 2, "nothing restarts")
    assert_connections_stayed(at)


def assert_connections_stayed(at: Release) -> None:
    """A busy machine may delay a call beyond its deadline, but it breaks no connection."""
    errors = [it for it in at.load.errors(0, time.time()) if "deadline exceeded" not in it and "timed out" not in it]
    assert not errors, errors


def test_sidecar_loops(at: Release) -> None:
    def write(text: str) -> None:
        at.kubectl("patch", "configmap", f"{at.stateful_set}-run", "--patch", json.dumps({"data": {"run.env": text}}))

    pod, variable = serving(at, LIVENESS), "METASTORE_DISK_WARN_FREE"
    good = at.api.get(f"{at.namespace.path}/configmaps/{at.stateful_set}-run")["data"]["run.env"]
    with no_restart(at, 0), at.step("the sidecar's file has a mistake, and the earlier settings stay in force"):
        write(f"{good}{variable}=banana\n")
        until(lambda: variable in pod.logs("sidecar"), "the sidecar logs the mistake")
    with at.step("the sidecar is killed, and refuses to start until the file is corrected"):
        kill(pod["sidecar"])
        throughout(2 * BUDGET_SECONDS + WINDOW_SECONDS, lambda: not pod["core"].exits, "core runs")
        until(lambda: len(pod["sidecar"].exits) > 2 and not pod.is_ready, "the sidecar has refused twice")
        assert set(pod["sidecar"].exits[1:]) == {64}, pod["sidecar"].exits
        at.writes_go_on()
        write(good)
    assert pod["core"].starts == 1
    assert_connections_stayed(at)


def test_wrong_environment(at: Release) -> None:
    at.apply(WRONG)
    until(lambda: at.pod()["sidecar"].exits[:2] == [64, 64], "the sidecar has refused twice")
    assert at.pod()["core"].starts == 0 and TYPO in at.pod().logs("sidecar")
    with at.step("a typo in a ConfigMap stops the first start; an upgrade corrects it"):
        at.apply({"extraEnvVarsCM": ""})


def drain_pod(at: Release) -> None:
    """The containers end by themselves, the sidecar last. Until preStop ends, core serves its connections."""
    pod = at.pod()
    with at.step("the pod is deleted, and comes back with its volume"):
        at.delete(0)
    core, sidecar = pod["core"].last, pod["sidecar"].last
    assert core.exit_code == sidecar.exit_code == 0, (core, sidecar)
    # A plain sidecar ends when core closes its socket, just before core's process ends. The times have whole seconds.
    assert sidecar.ended >= core.ended - 1, (core, sidecar)
    served = [it for it in list(at.load.calls) if not it.error and pod.deleted < it.ended < core.ended + 1]
    assert served, "no write was served during preStop"


def test_drain(at: Release) -> None:
    serving(at)
    drain_pod(at)


def test_plain_sidecar(at: Release) -> None:
    pod = serving(at, {"sidecar": {"native": False}})
    assert "initContainers" not in pod.spec
    with at.step("`sidecar.native=false`: `kill -9` of core"):
        kill(pod["core"])
    drain_pod(at)
    assert pod["core"].exits == [137, 0] and pod["sidecar"].exits == [0]


def test_upgrade_one(at: Release) -> None:
    serving(at)
    with no_restart(at, 0), at.step("a setting that is reloaded"):
        at.apply({"sidecar": {"disk": {"warnFree": "99%"}}})
        reloaded = re.compile("settings were reloaded.*METASTORE_DISK_WARN_FREE")
        until(lambda: reloaded.search(at.pod().logs("sidecar")), "the sidecar has reloaded the setting")
    assert_connections_stayed(at)
    with at.step("a setting that needs a restart"):
        at.apply({"core": {"maxTxnOps": 7}})
    assert at.pod()["core"].variables()["METASTORE_MAX_TXN_OPS"] == "7"
    with at.step("a new image"):
        at.apply({"image": {"tag": images.NEXT}})
    *old, new = at.history()
    assert len(old) == 2 and all(it["core"].exits == it["sidecar"].exits == [0] for it in old)
    assert new["core"].spec["image"].endswith(images.NEXT)


def test_refused_at_install(at: Release) -> None:
    mistakes = {
        "maxTxnOpps": {"core": {"maxTxnOpps": 1}},
        "METASTORE_NAME": {"extraEnvVars": [{"name": "METASTORE_NAME", "value": "x"}]},
        "core.resources.limits.memory": {"core": {"blockCacheBytes": "1GiB"}},
        "replicaCount": {"replicaCount": 2},
    }
    for name, values in mistakes.items():
        assert name in at.refusal(values), f"Helm does not name {name}"
    assert not at.workloads("statefulsets")
