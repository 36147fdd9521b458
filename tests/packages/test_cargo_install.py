"""`cargo install --git`, as in docs/deploy/install.md, from the last commit.

It reuses CARGO_TARGET_DIR. PROFILE names another Cargo profile than `quick`.
"""

import os
import subprocess

import pytest
from framework.machine import ROOT

from packages.serving import NAMES, Store, run

pytestmark = pytest.mark.extended


def test_cargo_installs_programs_that_name_their_commit_and_serve(work):
    profile = os.environ.get("PROFILE") or "quick"
    assert "ROCKSDB_LIB_DIR" in os.environ, "run `. .ci/release-env` first, or cargo compiles RocksDB again"
    commit = run("git", "-C", ROOT, "rev-parse", "HEAD").strip()
    command = ["cargo", "install", "--locked", "--git", ROOT.as_uri(), "--rev", commit, "--profile", profile]
    subprocess.run([*command, "--root", work / "cargo", *NAMES], cwd=work, check=True)

    programs = [work / "cargo/bin" / name for name in NAMES]
    assert sorted((work / "cargo/bin").iterdir()) == programs
    for program in programs:
        version = subprocess.check_output([program, "--version"], env={}, text=True)
        assert commit[:12] in version, f"{program.name} does not name {commit}: {version}"
    store = Store(work / "store", work / "data")
    with store.running([[str(it)] for it in programs]):
        store.check_serving()
