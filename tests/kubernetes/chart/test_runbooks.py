"""The manual's blocks of commands that delete claims stop at their first error, and suit both versions of Helm."""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from kubernetes.chart.helm import HELMS
from kubernetes.chart.values_yaml import CHART


def blocks(page: str, word: str) -> list[str]:
    text = (CHART.parents[1] / "docs" / page).read_text()
    return [it for it in re.findall(r"```sh\n(.*?)```", text, re.DOTALL) if word in it]


BLOCKS = [*blocks("operations/restore.md", "kubectl"), *blocks("operations/recovery.md", "kubectl")]
BLOCKS += blocks("operations/copies.md", "kubectl")
BLOCKS += blocks("deploy/sites.md", "delete pvc") + blocks("operations/undo.md", "kubectl")
BLOCKS += blocks("deploy/bitnami.md", "delete pvc") + blocks("deploy/bitnami.md", "rollout status")


def calls(block: str, helm: str, directory: Path, failing: int = 0) -> list[str]:
    """Runs a block as if it were pasted into a shell, with stand-ins of which the call with this number fails."""
    prelude = f"""
        from=a to=b token=a snapshot=a size=1Gi
        : >calls
        reply() {{ echo cluster a; [[ $* != *" status" ]] || echo STANDBY; }}
        call() {{ echo "$*" >>calls; reply "$@"; [ "$(wc -l <calls)" != {failing} ]; }}
        kubectl() {{ call kubectl "$@"; }}
        helm() {{ if [ "$2" = --help ]; then {helm} "$@"; else call helm "$@"; fi; }}
    """
    command = ["bash", "-c", f"{prelude}\n{block}\ncat calls >&2"]
    done = subprocess.run(command, cwd=directory, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)
    return done.stderr.splitlines()


@pytest.mark.parametrize("block", BLOCKS, ids=range(len(BLOCKS)))
def test_a_block_stops_at_its_first_error(block: str, tmp_path: Path) -> None:
    every = calls(block, "helm4", tmp_path)
    assert every and all(it.startswith(("kubectl ", "helm ")) for it in every)
    for failing in range(1, len(every) + 1):
        assert calls(block, "helm4", tmp_path, failing) == every[:failing]


@pytest.mark.parametrize("variable", ["from", "token", "snapshot", "size"])
def test_a_block_deletes_nothing_without_a_variable_that_it_requires(variable: str, tmp_path: Path) -> None:
    users = [it for it in BLOCKS if f"${variable}" in it and "delete pvc" in it]
    assert users
    for block in users:
        assert not [
            it for it in calls(f"unset {variable}\n{block}", "helm4", tmp_path) if it.startswith("kubectl delete")
        ]


@pytest.mark.parametrize("helm", HELMS)
@pytest.mark.parametrize(("value", "count"), [("restore.from=", 2), ("follow.promote=", 3)])
def test_the_steps_override_kubectl_scale_with_either_helm(value: str, count: int, helm: str, tmp_path: Path) -> None:
    (block,) = [it for it in BLOCKS if value in it and "helm/metastore" in it]
    upgrades = [it for it in calls(block, helm, tmp_path) if it.startswith("helm upgrade")]
    assert ["--server-side=true --force-conflicts" in it for it in upgrades] == [helm == "helm4"] * count


@pytest.mark.parametrize("helm", HELMS)
def test_the_command_for_kubectl_apply_renders_no_pod(helm: str, tmp_path: Path) -> None:
    (block,) = blocks("deploy/kubernetes.md", "helm template")
    (tmp_path / "yours.yaml").write_text((CHART / "ci" / "existing-secrets.yaml").read_text())
    (tmp_path / "helm").symlink_to(CHART.parent)
    prelude = f'helm() {{ {helm} "$@" --kube-version=1.36.0; }}; kubectl() {{ cat; }}'
    applied = subprocess.check_output(["bash", "-c", f"{prelude}\n{block}"], cwd=tmp_path, text=True, timeout=60)
    kinds = {it["kind"] for it in yaml.safe_load_all(applied) if it}
    assert "StatefulSet" in kinds and "Pod" not in kinds
