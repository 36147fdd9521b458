"""Many clients that list everything at once and read slowly, while the server has no more memory than the default pod."""
import contextlib
import os
import pathlib

import report
import servers
from servers import Server, fill, say

MEMORY = 512 << 20
CLIENTS = 200
# Each has its own address: the server shares its memory fairly among addresses.
HOSTS = 20
VALUE_BYTES = 100_000
CONTROLLER = pathlib.Path("/sys/fs/cgroup/memory")
GROUP = "metastore-bench"


@contextlib.contextmanager
def limited():
    """What is started inside has this memory altogether."""
    group = CONTROLLER / GROUP
    group.mkdir(exist_ok=True)
    (group / "memory.limit_in_bytes").write_text(str(MEMORY))
    (group / "cgroup.procs").write_text(str(os.getpid()))
    try:
        yield
    finally:
        (CONTROLLER / "cgroup.procs").write_text(str(os.getpid()))


def measure_crowd(size, programs, directory):
    if os.geteuid() != 0 or not (CONTROLLER / "memory.limit_in_bytes").exists():
        say("SKIPPED: crowd: needs root, and cgroup v1 with its controller memory")
        return
    keys = 1_000
    listed = f"--keys {keys} --value-bytes {VALUE_BYTES}"
    rows = []
    for name, program in programs.items():
        place = directory / f"crowd-{name}"
        place.mkdir()
        with limited():
            server = Server(name, place, program)
        server.load(fill(keys, more=f"--value-bytes {VALUE_BYTES}"))
        work = f"crowd --connections {CLIENTS // HOSTS} {listed} --deadline 280"
        crowd = [servers.start_load(server.port, f"{work} --source 127.0.1.{host + 1}") for host in range(HOSTS)]
        runs = [servers.reported(host) for host in crowd]
        ops, errors = (sum(run[figure] for run in runs) for figure in ("ops", "errors"))
        seconds = max(run["seconds"] for run in runs)
        is_alive = server.process.poll() is None
        height = report.number(server.memory_mib()[2]) if is_alive else "–"
        wanted = [("all are answered", errors == 0 and is_alive)] if name == "metastore" else []
        rows.append((name, ops, errors, report.number(seconds), height, "serves" if is_alive else "killed", report.verdict(wanted)))
        server.stop()
    (CONTROLLER / GROUP).rmdir()
    print(f"\n{CLIENTS} clients that each list {keys * VALUE_BYTES / 1e6:.0f} MB at once and read 4 MB a second; the server has {MEMORY >> 20} MiB:")
    report.head("server", "whole answers", "errors", "s", "RSS at its height, MiB", "afterwards", "target")
    for row in rows:
        report.row(*row)
