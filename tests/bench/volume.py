"""The load of a large Kubernetes cluster on an emulated network volume, after restarts that empty the page cache.

NODES       the size of the cluster (10,000)
SERVERS     of etcd, before and metastore, by commas (all that are present)
MEMORY_MIB  the memory limits of core, by commas (2048,512); etcd has none
RESULTS     a directory for the report of each load as JSON

--work selects among PARTS. The variables of emulated-volume/run change the volume.
"""

import contextlib
import json
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import memory_limit
import nodes
import page_cache
import report
import servers
import snapshots
from nodes import Report, ms
from servers import Failed, Server, say

Figures = dict[str, float]

PARTS = ("list", "load", "gets", "jobs")
PODS_OF_NODE = 10
HOT_KEYS = "--prefix hot/ --keys 100 --value-bytes 10000"
LIMIT_S = 280
FIRST_LIST = "from the start to the end of a list of all Pods, s"
LIST_UNDER_LOAD = "that list under load, s"


class Plan:
    """What the variables ask for."""

    def __init__(self, quick: bool, local: Path, etcdctl: Path | None) -> None:
        self.nodes = int(os.environ.get("NODES", 500 if quick else 10_000))
        self.limits_mib = [int(mib) for mib in os.environ.get("MEMORY_MIB", "2048,512").split(",")]
        # The durations of the parts are multiples of this.
        self.window_s = 1.0 if quick else 10.0
        # A directory on another disk, for snapshots and backups.
        self.local = local
        self.etcdctl = etcdctl


class Member:
    """One server with its data, under one memory limit."""

    def __init__(self, server: Server, limit_mib: int, plan: Plan) -> None:
        self.server, self.limit_mib, self.plan = server, limit_mib, plan
        self.label = f"{server.name} in {limit_mib:,} MiB" if limit_mib else server.name
        self.start_s = math.nan
        self.peak_mib = 0.0

    @contextlib.contextmanager
    def started_cold(self, variables: dict[str, str] | None = None) -> Iterator[None]:
        """Runs the server during the block. None of its files is in the page cache at its start."""
        page_cache.drop(self.server.data)
        # Such a host would decide what is cached. Under a tight limit, mapped pages would change what is evicted.
        fits = 2 * self.server.disk_mib() < self.limit_mib
        is_kept = fits and page_cache.is_reclaimed_when_idle()
        keeping = page_cache.kept(self.server.data / "state") if is_kept else contextlib.nullcontext()
        with memory_limit.wrapper(self.limit_mib) as wrapper, keeping:
            self.server.wrapper, self.server.variables = wrapper, variables or {}
            self.start_s = self.server.start()
            yield
            self.peak_mib = max(self.peak_mib, self.server.memory_mib()[2])

    def words(self, work: str) -> str:
        return f"{work} --nodes {self.plan.nodes} --deadline {LIMIT_S}"

    def load(self, work: str) -> Report:
        return self.server.load(self.words(work))

    def start_load(self, work: str) -> subprocess.Popen[str]:
        return self.server.start_load(self.words(work))


def volume_reads(directory: Path) -> int:
    device = os.stat(directory).st_dev
    return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[0])


def measure_list(member: Member) -> Figures:
    with member.started_cold():
        first, second = (member.load("large-list")["seconds"] for _ in range(2))
    return {
        "start, s": member.start_s,
        FIRST_LIST: member.start_s + first,
        "the second list, s": second,
    }


def measure_load(member: Member) -> Figures:
    """The list begins after three windows. After another restart, a watch reads five windows of the load."""
    window_s, pods = member.plan.window_s, PODS_OF_NODE * member.plan.nodes
    with member.started_cold():
        revision = member.server.revision()
        run = member.load(f"large --seconds {8.5 * window_s} --interval {12 * window_s} --window {window_s}")
    say(f"{member.label}: {nodes.failures(run)}")
    nodes.keep(f"volume-{member.server.name}-{member.limit_mib}.json", json.dumps(run))
    # Three of a thousand Pods are updated each second.
    updates = round(5 * window_s * pods * 0.003)
    with member.started_cold():
        catch_up = member.load(f"large-catch-up --revision {revision + 1} --events {updates}")
    return {
        LIST_UNDER_LOAD: nodes.list_seconds(run["lists"], pods),
        "p99 of writes in the first window, ms": ms(run["windows"][0]),
        "p99 of writes before the list, ms": ms(run["before_list"]),
        "p99 of writes during the list, ms": ms(run["during_list"]),
        "p99 from a write to its event, ms": ms(run["watch_lag"]),
        "failures under load": run["errors"],
        f"a watch catches up on {updates:,} updates of Pods, s": catch_up["seconds"],
    }


def measure_gets(member: Member) -> Figures:
    """A hundred clients get random Pods. Beside them, others get a few keys, and renew leases."""
    window_s = member.plan.window_s
    timed = f"--warmup {window_s / 2} --seconds {window_s}"
    paced = f"--connections 4 --in-flight 4 --rate 200 {timed}"
    with member.started_cold():
        member.load(f"get {HOT_KEYS} --total 1000")
        reads, began = volume_reads(member.server.data), time.monotonic()
        works = f"large-get --connections 100 --in-flight 100 {timed}", f"get {HOT_KEYS} {paced}", f"renew {paced}"
        cold, cached, renewals = map(servers.reported, [member.start_load(work) for work in works])
        reads_per_s = (volume_reads(member.server.data) - reads) / (time.monotonic() - began)
    return {
        "gets of random Pods by 100 clients, per second": cold["ops_per_s"],
        "reads of the volume meanwhile, per second": reads_per_s,
        "p99 of cached gets meanwhile, ms": ms(cached),
        "p99 of renewals meanwhile, ms": ms(renewals),
        "failures of gets and renewals": cold["errors"] + cached["errors"] + renewals["errors"],
    }


def save_snapshot(member: Member) -> None:
    with servers.place(member.plan.local / "snapshot") as place:
        endpoint = f"--endpoints=127.0.0.1:{member.server.port}"
        snapshots.Step([member.plan.etcdctl, endpoint, "snapshot", "save", place / "db"], place / "log").wait()


def back_up(member: Member) -> None:
    with servers.place(member.plan.local / "backup") as place:
        program = member.server.program.with_name(servers.SIDECAR.name)
        log = place / "log"
        sidecar, _, variables = snapshots.start_sidecar(member.server.data, place / "backups", log, program=program)
        snapshots.Step([program, "backup"], log, variables).wait()
        servers.end(sidecar)


def beside_load(
    member: Member, name: str, job: Callable[[Member], None] | None, variables: dict[str, str] | None = None
) -> Figures:
    """The job begins after the first window. The highest p99 is that of half a window."""
    window_s, figures = member.plan.window_s, {}
    with member.started_cold(variables):
        load = member.start_load(f"large --seconds {2.5 * window_s} --interval 600 --window {window_s / 2}")
        if job:
            time.sleep(window_s)
            began = time.monotonic()
            job(member)
            figures[f"{name} under load, s"] = time.monotonic() - began
        run = servers.reported(load)
    if run["errors"]:
        raise Failed(f"{member.label}, beside {name}: {nodes.failures(run)}")
    return figures | {f"highest p99 of writes beside {name}, ms": max(map(ms, run["windows"][2:]))}


def measure_jobs(member: Member) -> Figures:
    # The first check begins after a 24th of the interval.
    early_check = {"METASTORE_CORRUPT_CHECK_TIME": f"{round(24 * 1.2 * member.plan.window_s)}s"}
    figures = beside_load(member, "no job", None)
    if member.plan.etcdctl:
        figures |= beside_load(member, "a snapshot", save_snapshot)
    figures |= beside_load(member, "a backup", back_up)
    return figures | beside_load(member, "a check of all blocks", None, early_check)


def measure_member(member: Member, parts: Sequence[str]) -> Figures:
    """With the larger limits, gets and jobs would find the files in the page cache."""
    is_smallest = member.limit_mib == min(member.plan.limits_mib)
    is_etcd = member.server.name == "etcd"
    measures = {"list": measure_list, "load": measure_load}
    if is_smallest and not is_etcd:
        measures |= {"gets": measure_gets, "jobs": measure_jobs}
    figures: Figures = {}
    for part, measure in measures.items():
        if part in parts:
            say(f"{member.label}: {part}")
            figures |= measure(member)
    return figures | {"peak RSS, MiB": member.peak_mib}


def measure_server(name: str, program: Path, plan: Plan, parts: Sequence[str]) -> dict[str, Figures]:
    with tempfile.TemporaryDirectory() as directory:
        try:
            server = Server(name, Path(directory), program)
            say(f"{name}: {plan.nodes:,} nodes")
            server.load(f"large-fill --nodes {plan.nodes} --connections 2 --in-flight 64 --deadline {LIMIT_S}")
            server.load(f"fill {HOT_KEYS} --total 100")
            server.rest()
            server.stop()
            members = [Member(server, mib, plan) for mib in ([0] if name == "etcd" else plan.limits_mib)]
            return {member.label: measure_member(member, parts) for member in members}
        finally:
            servers.end_all()


def measure_on_volume(request: Report) -> None:
    """Runs with TMPDIR on the volume, and leaves the figures in the local directory."""
    programs = {name: Path(program) for name, program in request["programs"].items()}
    etcdctl = programs["etcd"].with_name("etcdctl") if "etcd" in programs else None
    plan = Plan(request["quick"], Path(request["local"]), etcdctl)
    columns: dict[str, Figures] = {}
    for name in request["names"]:
        columns |= measure_server(name, programs[name], plan, request["parts"])
    print(f"\n{plan.nodes:,} nodes on one member and a network volume; a window is {plan.window_s:g} s:")
    if page_cache.is_reclaimed_when_idle():
        print("This host evicts idle pages, so core's cached pages were kept mapped where its files fit the limit.")
    (plan.local / "volume.json").write_text(json.dumps(columns))


def measure_volume(programs: dict[str, Path], directory: Path, quick: bool, chosen: tuple[str, ...]) -> None:
    names = os.environ.get("SERVERS", ",".join(programs)).split(",")
    parts = [part for part in PARTS if part.startswith(chosen)]
    if not set(names) <= set(programs) or not parts:
        raise Failed(f"SERVERS must be of {','.join(programs)}, and WORK of {','.join(PARTS)}")
    columns = measure(programs, directory, quick, parts, names)
    report.head("figure", *columns)
    for label in dict.fromkeys(label for column in reversed(columns.values()) for label in column):
        report.row(label, *(report.number(column.get(label, math.nan)) for column in columns.values()))


def measure(
    programs: dict[str, Path], directory: Path, quick: bool, parts: Sequence[str], names: Sequence[str] = ()
) -> dict[str, Figures]:
    """The figures of each server and memory limit. Without `names`, all programs are measured.

    Runs this file as a program, because the volume exists only in the mount namespace of its command.
    """
    if not memory_limit.own_group():
        raise Failed("the section volume requires root and cgroup v1, to limit the page cache")
    request = {
        "programs": {name: str(program) for name, program in programs.items()},
        "names": names or list(programs),
        "parts": parts,
        "quick": quick,
        "local": str(directory),
    }
    command = [Path(__file__).with_name("emulated-volume") / "run", sys.executable, "-B", __file__, json.dumps(request)]
    process = subprocess.Popen(command, start_new_session=True)
    try:
        if process.wait() != 0:
            raise Failed("the section volume has failed")
    finally:
        if process.poll() is None:
            # The volume ignores this signal, so the servers can stop before the script removes it.
            os.killpg(process.pid, signal.SIGINT)
            process.wait()
    return json.loads((directory / "volume.json").read_text())


if __name__ == "__main__":
    for stop in (signal.SIGINT, signal.SIGTERM):
        signal.signal(stop, signal.default_int_handler)
    try:
        measure_on_volume(json.loads(sys.argv[1]))
    except Failed as failure:
        sys.exit(f"bench: {failure}")
    except KeyboardInterrupt:
        sys.exit("bench: interrupted")
