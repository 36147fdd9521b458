"""The archive and the .deb: what they contain, that their units start a store, and what dpkg does with the data.

If METASTORE_PACKAGES_DIR names the packages, these tests require no compiled programs.
"""

import os
import re
import shlex
import stat
import subprocess
from pathlib import Path

import pytest
from framework.machine import ROOT

from packages import notices
from packages.packing import ARCH, one, packed
from packages.serving import NAMES, PACKED, Store, run

# The tools of dpkg and of systemd are here.
PATH = f"{os.environ['PATH']}:/usr/sbin:/sbin"


@pytest.fixture
def dist(request):
    return packed(request)


def test_the_checksums_cover_both_packages(dist):
    checked = run("sha256sum", "--check", one(dist, f"*-{ARCH}.sha256"), directory=dist)
    assert checked.count(": OK") == 2, checked


def test_the_units_of_the_archive_start_a_store(dist, work):
    run(ROOT / ".ci/need", "systemd-analyze")
    archive = one(dist, f"*-{ARCH}.tar.gz")
    root = work / "root"
    prefix = root / "usr/local"
    prefix.mkdir(parents=True)
    run("tar", "-xf", archive, "-C", prefix, "--strip-components=1", "--no-overwrite-dir")
    check_the_files(prefix, "site-functions", "LICENSE")
    store = Store(work / "store", work / "data", prefix / "share/metastore/metastore.env")
    with store.running(commands_of_units(root, prefix)):
        store.check_serving()


def check_the_files(prefix: Path, zsh: str, licence: str) -> None:
    documents = prefix / "share/doc/metastore"
    assert {it.name for it in documents.iterdir()} == {"CHANGELOG.md", "THIRD-PARTY-NOTICES", licence}
    assert (documents / licence).read_text().endswith((ROOT / "LICENSE").read_text())
    notices.check((documents / "THIRD-PARTY-NOTICES").read_text(), [prefix / "bin" / it for it in PACKED])
    for name in PACKED:
        assert "libstdc++" not in run("ldd", prefix / "bin" / name)
        bash = prefix / "share/bash-completion/completions" / name
        assert name in run("bash", "-c", f'. "$0" && complete -p {name}', bash)
        assert (prefix / "share/zsh" / zsh / f"_{name}").read_text().startswith(f"#compdef {name}")
        assert f"complete -c {name}" in (prefix / f"share/fish/vendor_completions.d/{name}.fish").read_text()


def commands_of_units(root: Path, prefix: Path) -> list[list[str]]:
    """Verifies both units, and returns their ExecStart, moved below `root`."""
    commands, moved = [], root.parent / "units"
    moved.mkdir()
    for name in NAMES:
        text = (prefix / f"lib/systemd/system/{name}.service").read_text()
        text = text.replace("\nExecStart=/", f"\nExecStart={root}/")
        (moved / f"{name}.service").write_text(text)
        unit = dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))
        assert unit["Type"] == "notify" and unit["Environment"] == "METASTORE_ENV_FILE=/etc/default/metastore", unit
        commands.append(shlex.split(unit["ExecStart"]))
        # Wrong settings must end with a code after which the unit does not restart.
        wrong = subprocess.run(commands[-1], env={"METASTORE_NAME": "a,b"}, cwd=moved, capture_output=True, timeout=60)
        assert str(wrong.returncode) in unit["RestartPreventExitStatus"].split(), wrong
    # For a line that it ignores, it only warns. Other units of this machine may have warnings, too.
    verified = subprocess.run(["systemd-analyze", "verify", *moved.glob("*.service")], capture_output=True, text=True)
    assert verified.returncode == 0 and "metastore" not in verified.stderr, verified.stderr
    return commands


class Debian:
    """An empty root for dpkg, in which systemd seems to run. Its systemctl only notes what it is asked."""

    def __init__(self, work: Path) -> None:
        self.root, self.tools = work / "root", work / "tools"
        for directory in ("var/lib/dpkg", "run/systemd/system", "etc/systemd/system/multi-user.target.wants"):
            (self.root / directory).mkdir(parents=True)
        self.tools.mkdir()
        (self.tools / "systemctl").write_text('#!/bin/sh\necho "$*" >>"$0.log"\n')
        (self.tools / "systemctl").chmod(0o755)

    def dpkg(self, *words: object) -> list[str]:
        """Returns the calls of systemctl."""
        calls = self.tools / "systemctl.log"
        calls.write_text("")
        options = [f"--root={self.root}", f"--log={self.tools}/dpkg.log", "--force-script-chrootless,depends,unsafe-io"]
        run("dpkg", *options, *words, environment={"PATH": f"{self.tools}:{PATH}"})
        return calls.read_text().splitlines()

    def user(self) -> tuple[int, int]:
        [(user, group)] = re.findall(r"^metastore:x:(\d+):(\d+):", (self.root / "etc/passwd").read_text(), re.M)
        return int(user), int(group)


def owner_and_mode(path: Path) -> tuple[int, int, int]:
    found = path.stat()
    return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)


@pytest.mark.skipif(os.geteuid() != 0, reason="dpkg needs root to give the data directory to its user")
def test_the_data_of_the_deb_outlives_an_upgrade_a_removal_and_a_purge(dist, work):
    run(ROOT / ".ci/need", "systemd-analyze", "systemd-sysusers")
    deb = one(dist, f"*_{ARCH}.deb")
    host = Debian(work)
    data, settings = host.root / "var/lib/metastore", host.root / "etc/default/metastore"
    # Debian 10 has only libgcc1.
    assert re.match(r"libc6 \(>= 2\.\d+\), libgcc-s1 \| libgcc1,", run("dpkg-deb", "--field", deb, "Depends"))
    assert host.dpkg("--install", deb) == ["daemon-reload"], "an install starts nothing"
    user, group = host.user()
    assert owner_and_mode(data) == (user, group, 0o750) and owner_and_mode(settings) == (0, group, 0o640)
    check_the_files(host.root / "usr", "vendor-completions", "copyright")
    documents = "usr/share/doc/metastore"
    assert f"/{documents}/THIRD-PARTY-NOTICES" in (host.root / documents / "copyright").read_text()
    commands, store = commands_of_units(host.root, host.root / "usr"), Store(work / "store", data, settings)

    edited = f"{settings.read_text()}METASTORE_LOG_LEVEL=warn\n"
    settings.write_text(edited)
    with store.running(commands):
        store.check_serving()
        # dpkg runs the scripts of an upgrade also for the same version.
        assert host.dpkg("--install", deb) == ["daemon-reload"], "an upgrade restarts nothing"
        store.put("after the upgrade")
    assert settings.read_text() == edited and owner_and_mode(settings) == (0, group, 0o640)

    enabled = host.root / "etc/systemd/system/multi-user.target.wants/metastore-core.service"
    enabled.symlink_to("/usr/lib/systemd/system/metastore-core.service")
    stopped = ["stop metastore-sidecar.service", "stop metastore-core.service", "daemon-reload"]
    assert host.dpkg("--remove", "metastore") == stopped
    assert settings.read_text() == edited and not Path(commands[0][0]).exists()
    assert host.dpkg("--purge", "metastore") == []
    assert not settings.exists() and not enabled.is_symlink()

    host.dpkg("--install", deb)
    assert host.user() == (user, group)
    with store.running(commands):
        assert store.get() == "after the upgrade"
