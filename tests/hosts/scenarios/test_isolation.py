"""The hosts themselves: they keep to their namespaces, and end with their owner."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest
from framework import cgroups
from framework.machine import CACHE
from framework.waiting import until

from hosts.machine import roots
from hosts.machine.host import PYTHON_VARIABLES
from hosts.stage import OFFERED, Stage

pytestmark = pytest.mark.extended

# What systemd, Docker or kubelet set on a machine that is theirs.
SETTINGS = (
    "fs/file-max fs/nr_open kernel/core_pattern kernel/hostname kernel/panic kernel/pid_max kernel/printk "
    "net/ipv4/ip_forward net/unix/max_dgram_qlen vm/max_map_count vm/overcommit_memory"
).split()
OWNER = """
import sys
from pathlib import Path
from hosts.machine.network import network
with network() as own:
    host = own.host(Path(sys.argv[1]), plain=["/srv/plain"])
    host.run("systemd-run sleep 600; mount -t tmpfs tmpfs /mnt; touch /srv/plain/file")
    print(own.directory, host.pid, flush=True)
    sys.stdin.read()
"""


def settings() -> dict[str, str]:
    return {it: Path("/proc/sys", it).read_text() for it in SETTINGS}


def namespaces_in_use() -> set[str]:
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            found |= {os.readlink(it) for it in (process / "ns").iterdir()}
    return found


def test_hosts_reach_only_each_other(stage: Stage) -> None:
    before = settings()
    first = stage.host()
    second = stage.host()
    assert first.run("cat /proc/1/comm; hostname") == "systemd\nhost-a\n"
    assert first.attempt("systemctl is-system-running --wait").output == "running\n", first.run("systemctl --failed")
    second.run("systemd-run --socket-property=ListenStream=7000 --unit=listener sleep 600")
    first.run("exec 3<>/dev/tcp/host-b/7000")

    assert first.run("ip -o route | cut -d ' ' -f 1; ls /sys/class/net").split() == ["198.18.0.0/24", "eth0", "lo"]
    for directory in ("/sys", "/proc/sys"):
        assert first.run(f"findmnt --noheadings --output OPTIONS {directory}").startswith("ro,")
    assert first.run("find /dev -type b") == ""
    assert not {"sys_module", "sys_time"} & set(first.run("setpriv --dump | grep bounding").split(","))
    assert settings() == before

    second.put("/root/file", "kept")
    second.cut_power()
    second.boot()
    second.reboot()
    assert second.run("cat file") == "kept"
    assert second.attempt("systemctl is-active listener.socket").status


def test_hosts_end_with_their_owner(stage: Stage) -> None:
    words = [sys.executable, "-c", OWNER, roots.root(stage.release, offered=OFFERED)]
    variables = PYTHON_VARIABLES | {"METASTORE_CACHE": str(CACHE)}
    with subprocess.Popen(words, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as owner:
        name, pid = owner.stdout.readline().split()
        directory = Path(name)
        # An open namespace keeps its number, which the kernel would otherwise give to the next one.
        held = [os.open(f"/proc/{pid}/ns/{it}", os.O_RDONLY) for it in ("pid", "net", "uts", "ipc")]
        namespaces = {os.readlink(f"/proc/self/fd/{it}") for it in held}
        groups = [Path(it) for it in (directory / "cgroups").read_text().splitlines()]
        assert namespaces <= namespaces_in_use()
        assert len(groups) >= len(cgroups.parents()) and all(it.exists() for it in groups)
        owner.kill()
        until(lambda: not directory.exists(), "the files are removed")
    assert not namespaces & namespaces_in_use()
    for descriptor in held:
        os.close(descriptor)
    assert not any(it.exists() for it in groups)
    assert name not in Path("/proc/self/mountinfo").read_text()
