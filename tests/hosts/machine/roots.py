"""Builds Debian's root file system for the hosts, once for each release and list of packages."""

import fcntl
import hashlib
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from framework.commands import command
from framework.machine import CACHE, ROOT, Unavailable

RELEASES = ("bookworm", "trixie")
DIRECTORY = CACHE / "hosts"
BASE = ("systemd", "systemd-sysv", "dbus", "sudo", "curl", "iproute2")
# They would try to change the kernel, which belongs to the machine.
MASKED = (
    "systemd-sysctl.service",
    "systemd-binfmt.service",
    "systemd-modules-load.service",
    "systemd-pstore.service",
    "proc-sys-fs-binfmt_misc.automount",
    "modprobe@.service",
    "fstrim.timer",
    "getty.target",
    "console-getty.service",
)
BUILD_SECONDS = 1800
# Replaces Debian's archive with a directory, so that `apt install` works without a network.
OFFER = """
mkdir /srv/packages
if [ $# -gt 0 ]; then
  apt-get install --yes --download-only -o Dir::Cache::Archives=/srv/packages "$@"
fi
cd /srv/packages
rm -rf partial lock
for file in *.deb; do
  [ -f "$file" ] || continue
  name=$(echo "$file" | tr % _)
  [ "$name" = "$file" ] || mv "$file" "$name"
  dpkg-deb --field "$name"
  printf 'Filename: ./%s\\nSize: %s\\nSHA256: %.64s\\n\\n' "$name" "$(stat -c %s "$name")" "$(sha256sum "$name")"
done >Packages
rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:/srv/packages ./' >/etc/apt/sources.list
apt-get update
"""


def root(release: str = RELEASES[0], installed: Sequence[str] = (), offered: Sequence[str] = ()) -> Path:
    """A root that contains the packages `installed`, and in which `apt install` finds those `offered`."""
    included = sorted({*BASE, *installed})
    recipe = repr((included, sorted(offered), MASKED, OFFER))
    directory = DIRECTORY / f"{release}-{hashlib.sha256(recipe.encode()).hexdigest()[:12]}"
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    with open(f"{directory}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.exists():
            print(f"hosts: building Debian {release} with {' '.join(included)}", file=sys.stderr, flush=True)
            partial = directory.with_suffix(".partial")
            shutil.rmtree(partial, ignore_errors=True)
            _build(partial, release, included, offered)
            partial.rename(directory)
    return directory


def _build(directory: Path, release: str, included: Sequence[str], offered: Sequence[str]) -> None:
    if subprocess.run([ROOT / ".ci/need", "mmdebstrap"]).returncode:
        raise Unavailable("the hosts require mmdebstrap")
    # The namespaces take mmdebstrap's mounts and processes with them if this process is killed.
    contained = ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--uts", "--ipc", "--pid", "--kill-child"]
    options = [
        "--mode=root",
        "--variant=apt",
        f"--include={','.join(included)}",
        "--dpkgopt=force-unsafe-io",
        '--aptopt=Acquire::Check-Valid-Until "false"',
        '--aptopt=Acquire::Languages "none"',
        f'--customize-hook=chroot "$1" env -u APT_CONFIG sh -euc "$OFFER" sh {" ".join(offered)}',
        "--skip=cleanup/apt/lists",
    ]
    words = [*contained, "--mount-proc", "env", f"OFFER={OFFER}", "mmdebstrap", *options, release, directory]
    command(*words, timeout=BUILD_SECONDS)
    for unit in MASKED:
        (directory / "etc/systemd/system" / unit).symlink_to("/dev/null")
