"""Blocks of the manual lose nothing if they are run twice, or fail halfway."""

import subprocess
from pathlib import Path

import pytest
from framework.commands import command
from framework.pages import Page, filled

pytestmark = pytest.mark.gate

# Stands in for Docker with one container of etcd. It runs busybox's commands and core on this host.
DOCKER = """
docker() {
  case $* in
    'compose config'*) echo "--data-dir=$data" ;;
    *'member list') echo 'one member' ;;
    'run '*) shift 5 && "$@" ;;
    'compose run '*) shift 6 && "$core" "$@" ;;
    'compose up'*) echo 'core has started' ;;
  esac
}
"""


def test_the_block_for_certificates_keeps_the_authorities(tmp_path: Path) -> None:
    block = Page("operations/certificates.md").blocks("Create certificates")[0]

    def run() -> dict[str, str]:
        command("bash", "-ec", f"cd '{tmp_path}'\n{block}")
        return {it.name: it.read_text() for it in tmp_path.glob("*-ca.*")}

    first = run()
    assert len(first) == 4
    assert run() == first
    command("openssl", "verify", "-CAfile", tmp_path / "client-ca.crt", tmp_path / "shop.crt")


def test_a_failed_move_in_compose_leaves_the_data_where_etcd_looks_for_it(core_binary: Path, tmp_path: Path) -> None:
    database = tmp_path / "member/snap/db"
    database.parent.mkdir(parents=True)
    database.write_text("core cannot read this")
    block = filled(Page("deploy/compose.md").block("Move in with Compose"), {"/etcd-data": tmp_path})
    script = f"core='{core_binary}'\n{DOCKER}\n{block}"
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode != 0 and "member.old" in done.stderr, done
    assert "core has started" not in done.stdout
    assert database.read_text() == "core cannot read this"
