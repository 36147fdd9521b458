"""How long `etcdctl snapshot save` and a restore take beside etcd, their memory at two sizes, and a backup."""

import os
import shutil
import signal
import statistics
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

import report
import servers
from servers import Server, fill, say

Figures = dict[str, float]

SAVE_RATIO_MAX = 3.0
RESTORE_RATIO_MAX = 1.0
GROWTH_MAX_MIB = 64
# Ten times the data may take this much more memory: peaks of one program differ by so much between runs.
NOISE_MIB = 16
BACKUP_MB_PER_S_MIN = 100
IDLE_BYTES_MAX = 1 << 20
SIDECAR_MAX_MIB = 128
PROBE_P99_MAX_US = 10_000
# Values that the backup gets besides the keys, so that it lasts long enough to be probed.
BIG_VALUE_BYTES = 10_000
STEP_LIMIT_S = 300


class Size(Protocol):
    rounds: int
    large_keys: int
    large_values: int


def measure_snapshots(size: Size, programs: dict[str, Path], directory: Path) -> None:
    if "etcd" not in programs:
        say("SKIPPED: the section snapshots needs etcd's programs")
        return
    counts = (size.large_keys // 10, size.large_keys)
    figures: dict[str, list[Figures]] = {}
    for name, program in programs.items():
        place = directory / f"snapshots-{name}"
        place.mkdir()
        server = Server(name, place, program)
        figures[name] = []
        for loaded, count in zip((0, *counts), counts, strict=False):
            say(f"{name}: snapshots of {count:,} keys")
            server.load(fill(count - loaded, more=f"--prefix from-{loaded}/"))
            figures[name].append(save_and_restore(size, server, programs["etcd"].parent))
        if name == "metastore":
            snapshot_rows(size, counts, figures)
            measure_backup(size, server)
        server.stop()
        shutil.rmtree(place)


class Step:
    """A program that ends by itself."""

    def __init__(
        self,
        command: Sequence[object],
        log: Path,
        variables: Mapping[str, str] | None = None,
        limit_s: float = STEP_LIMIT_S,
    ) -> None:
        self.limit_s = limit_s
        self.began, self.log, self.name = time.monotonic(), log, " ".join(map(str, command))
        self.seconds = self.peak_mib = 0.0
        self.process: subprocess.Popen[bytes] = servers.start(command, log, variables)

    def has_ended(self) -> bool:
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        self.seconds = time.monotonic() - self.began
        if pid == 0 and self.seconds < self.limit_s:
            return False
        if pid != 0:
            self.process.returncode = os.waitstatus_to_exitcode(status)
        servers.end(self.process)
        if pid == 0 or status != 0:
            raise servers.Failed(f"{self.name} has failed\n{self.log.read_text()[-2000:]}")
        self.peak_mib = usage.ru_maxrss / 1024
        return True

    def wait(self) -> Step:
        while not self.has_ended():
            time.sleep(0.005)
        return self


def save_and_restore(size: Size, server: Server, tools: Path) -> Figures:
    """Medians of the times, and the highest memory. Each server restores its own file."""
    file, log = server.data.with_name("saved.db"), server.log.with_suffix(".steps.log")
    # A new process has no free memory to use again.
    server.restart(signal.SIGTERM)
    servers.settle()
    servers.reset_peak(server.process.pid)
    before = server.memory_mib()[0]
    save = [tools / "etcdctl", f"--endpoints=127.0.0.1:{server.port}", "snapshot", "save", file]
    saves = [Step(save, log).wait().seconds for _ in range(size.rounds)]
    found = {
        "save": statistics.median(saves),
        "growth": server.memory_mib()[2] - before,
        "file": file.stat().st_size / 1e6,
    }
    revision, restores, peaks = server.revision(), [], []
    for _ in range(size.rounds):
        servers.end(server.process)
        shutil.rmtree(server.data)
        if server.name == "etcd":
            restore = [tools / "etcdutl", "snapshot", "restore", file, "--data-dir", server.data]
        else:
            restore = [server.program, "restore", file, "--data-dir", server.data, "--bump-revision=0"]
        step = Step(restore, log).wait()
        restores.append(step.seconds + server.start())
        peaks.append(max(step.peak_mib, server.memory_mib()[2]))
        if server.revision() != revision:
            raise servers.Failed(f"{server.name} is restored at revision {server.revision()}, not {revision}")
    file.unlink()
    return found | {"restore": statistics.median(restores), "restore_peak": max(peaks)}


def snapshot_rows(size: Size, counts: Sequence[int], figures: dict[str, list[Figures]]) -> None:
    print(f"\nSnapshots of keys with 256 B; medians of {size.rounds} runs, and the highest memory:")
    report.head("figure", *(f"{name}, {count:,} keys" for name in figures for count in counts), "target")
    (small, ours), etcd = figures["metastore"], figures["etcd"][-1]

    def beside_etcd(key: str, most: float) -> tuple[str, bool]:
        return f"{ours[key] / etcd[key]:.2f} × etcd's, ≤ {most}", ours[key] <= most * etcd[key]

    def flat(key: str) -> tuple[str, bool]:
        return f"≤ {NOISE_MIB} MiB more for 10 × the keys", ours[key] <= small[key] + NOISE_MIB

    bounded = (f"≤ {GROWTH_MAX_MIB} MiB", ours["growth"] <= GROWTH_MAX_MIB)
    for key, label, wanted in [
        ("file", "file, MB", []),
        ("save", "`etcdctl snapshot save`, s", [beside_etcd("save", SAVE_RATIO_MAX)]),
        ("growth", "growth of the server's RSS meanwhile, MiB", [bounded, flat("growth")]),
        ("restore", "restore and start, to the first answer, s", [beside_etcd("restore", RESTORE_RATIO_MAX)]),
        ("restore_peak", "peak RSS of the restore or the start, MiB", [flat("restore_peak")]),
    ]:
        cells = (report.number(one[key]) for own in figures.values() for one in own)
        report.row(label, *cells, report.verdict(wanted))


def bytes_in(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


def start_sidecar(
    data: Path, target: Path, log: Path, wrapper: Sequence[str] = (), program: Path = servers.SIDECAR
) -> tuple[subprocess.Popen[bytes], int, dict[str, str]]:
    """A sidecar that is ready and stores backups in `target`, with its port and its variables."""
    target.mkdir()
    port, deadline = servers.free_port(), time.monotonic() + servers.START_LIMIT_S
    variables = {
        "METASTORE_DATA_DIR": str(data),
        "METASTORE_SIDECAR_LISTEN": f"127.0.0.1:{port}",
        "METASTORE_BACKUP_URL": target.as_uri(),
        # A compaction would make new tables between two backups.
        "METASTORE_AUTO_COMPACT": "false",
        "METASTORE_LOG_LEVEL": "error",
    }
    sidecar = servers.start([*wrapper, program], log, variables)
    while servers.load(port, "probe --seconds 0.001")["errors"]:
        if time.monotonic() > deadline:
            raise servers.Failed(f"the sidecar is never ready\n{log.read_text()[-2000:]}")
    return sidecar, port, variables


def measure_backup(size: Size, core: Server) -> None:
    """The first backup to a directory while the sidecar is probed, and the next one of the idle store."""
    say("metastore: a backup")
    core.load(fill(size.large_values // 2, more=f"--prefix big/ --value-bytes {BIG_VALUE_BYTES}"))
    core.restart(signal.SIGTERM)
    core.rest()
    target, log = core.data.with_name("backups"), core.log.with_suffix(".sidecar.log")
    # The time counts from here, because the sidecar may begin its first backup by itself.
    began = time.monotonic()
    sidecar, port, variables = start_sidecar(core.data, target, log)
    first, probes = Step([servers.SIDECAR, "backup"], log, variables), []
    while True:
        probes.append(servers.load(port, "probe --seconds 0.25"))
        if first.has_ended():
            break
    seconds, stored = time.monotonic() - began, bytes_in(target)
    known = set(target.rglob("*"))
    Step([servers.SIDECAR, "backup"], log, variables).wait()
    more = sum(path.stat().st_size for path in set(target.rglob("*")) - known if path.is_file())
    status = Path(f"/proc/{sidecar.pid}/status").read_text()
    # In a pod, the command runs in the sidecar's container.
    peak = int(status.split("VmHWM:")[1].split()[0]) / 1024 + first.peak_mib
    servers.end(sidecar)
    speed, p99_us = stored / 1e6 / seconds, max(probe["p99_us"] for probe in probes)
    answers = p99_us <= PROBE_P99_MAX_US and not any(probe["errors"] for probe in probes)
    print(f"\nA backup of {stored / 1e6:,.0f} MB to a directory:")
    report.head("figure", "metastore", "target")
    for label, figure, wanted in [
        ("first backup, MB/s", speed, (f"≥ {BACKUP_MB_PER_S_MIN}", speed >= BACKUP_MB_PER_S_MIN)),
        ("next backup of the idle store, bytes", more, ("< 1 MiB", more < IDLE_BYTES_MAX)),
        ("peak RSS of the sidecar and its command, MiB", peak, (f"≤ {SIDECAR_MAX_MIB}", peak <= SIDECAR_MAX_MIB)),
        ("`/readiness` meanwhile, highest p99 of 0.25 s, µs", p99_us, ("≤ 10 ms, all right", answers)),
    ]:
        report.row(label, report.number(figure), report.verdict([wanted]))
