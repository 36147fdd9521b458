"""`cargo install --git`, as docs/deploy/install.md has it, from this repository's last commit."""

import os
import subprocess
from pathlib import Path

from serving import NAMES, ROOT, Store, run


def check(profile: str, work: Path) -> None:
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
    print(f"cargo install: both programs name {commit[:12]}, serve a put and are healthy")
