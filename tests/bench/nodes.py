"""The load of a large Kubernetes cluster (load/large): its costs, the most nodes that a server sustains, and a soak.

NODES          the cluster of the table and of the soak (20,000; 5,000 with three members, which share the machine)
STEPS          the clusters that are tried until one fails, by commas; empty for none
MEMBERS        1,3
CLIENT         h2 (five API servers that decode nothing), or grpc-go (one that uses the library of Kubernetes)
SERVERS        of etcd, before, metastore and mem_etcd, by commas (all that are present)
MEM_ETCD       the path of a mem_etcd program, which is measured as one member with a synced log
NODES_SECONDS  the duration of the run at NODES (130); STEP_SECONDS (100) and SOAK_SECONDS (1,800) are the others
INTERVAL       the seconds between compactions, and between lists (60)
MEMORY_MIB     the memory limit of each core (512); 0 for none
TLS            1 for TLS towards clients and between members (0)
THREADS        the serving threads of each core (0, which leaves the choice to core)
RESULTS        a directory for the plots of p99 over time, and for the report of each run as JSON
"""

import contextlib
import dataclasses
import functools
import json
import math
import os
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import memory_limit
import plot
import put_costs
import report
import security
import servers
from cluster import Cluster
from servers import Failed, Server, say

Report = dict[str, Any]

P99_MAX_S = 0.1
FILL_LIMIT_S = 1800
# For an idle list, and for what a run does before its first write and after its last.
LIST_LIMIT_S = 300
NODES = {1: "20000", 3: "5000"}
STEPS = {1: "5000,10000,30000,40000,50000,60000,80000,100000", 3: "2500,10000,15000,20000,30000"}
QUICK = {"NODES": "1000", "STEPS": "2000", "NODES_SECONDS": "6", "STEP_SECONDS": "3", "SOAK_SECONDS": "15"}
QUICK |= {"INTERVAL": "3"}
# Core's threads by the beginnings of their names. The others mostly read lists.
THREAD_GROUPS = {
    "workers": ("serve-",),
    "consensus": ("consensus",),
    "apply": ("apply", "prefetch"),
    "peers": ("peers",),
    "flushes": ("rocksdb:high",),
    "compactions": ("rocksdb:low", "reclaim"),
}
ISOLATED = ["unshare", "--net", "sh", "-c", 'PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@"', "-"]


class Plan:
    """What the variables ask for."""

    def __init__(self, members: int, directory: Path, quick: bool) -> None:
        def setting(name: str, default: str) -> str:
            return os.environ.get(name, QUICK.get(name, default) if quick else default)

        self.members, self.directory = members, directory
        self.nodes = int(setting("NODES", NODES[members]))
        self.steps = [int(step) for step in setting("STEPS", STEPS[members]).split(",") if step]
        self.seconds = float(setting("NODES_SECONDS", "130"))
        self.step_seconds = float(setting("STEP_SECONDS", "100"))
        self.soak_seconds = float(setting("SOAK_SECONDS", "1800"))
        self.interval = float(setting("INTERVAL", "60"))
        self.memory_mib = int(setting("MEMORY_MIB", "512"))
        self.threads = int(setting("THREADS", "0"))
        self.has_tls = setting("TLS", "0") == "1"
        self.client = setting("CLIENT", "h2")
        if self.client not in ("h2", "grpc-go"):
            raise Failed("CLIENT must be h2 or grpc-go")

    def __str__(self) -> str:
        members = "one member" if self.members == 1 else f"{self.members} members"
        return f"{self.nodes:,} nodes on {members}" + (" with TLS" if self.has_tls else "")

    @functools.cached_property
    def program(self) -> Path:
        """The client that makes the load and the lists."""
        if self.client == "h2":
            return servers.LOAD
        program = self.directory / "grpc-go"
        source = Path(__file__).with_name("grpc-go")
        if subprocess.run(["go", "build", "-o", program], cwd=source, check=False).returncode != 0:
            raise Failed("the client grpc-go does not compile")
        return program


@dataclasses.dataclass
class Store:
    """The members of one server, with the objects of `nodes` nodes."""

    name: str
    directory: Path
    ports: Sequence[int]
    processes: Sequence[subprocess.Popen[bytes]]
    client_wrapper: Sequence[str] = ()
    certificates: Path | None = None
    nodes: int = 0

    def load(self, work: str, limit_s: float, client: Path = servers.LOAD) -> Report:
        work += f" --deadline {limit_s}{servers.trust(self.certificates)}"
        try:
            return servers.load(self.ports[0], work, self.processes[0].pid, limit_s + 10, self.client_wrapper, client)
        finally:
            for process in self.processes:
                if process.poll() is not None:
                    logs = "".join(log.read_text()[-500:] for log in self.directory.glob("*.log"))
                    raise Failed(f"{self.name} has ended with {process.returncode} {logs}")

    def grow(self, nodes: int) -> None:
        say(f"{self.name}: {nodes:,} nodes")
        self.load(f"large-fill --first-node {self.nodes} --nodes {nodes} --connections 2 --in-flight 64", FILL_LIMIT_S)
        self.nodes = nodes
        self.rest()

    def rest(self) -> None:
        servers.settle()
        os.sync()

    def thread_seconds(self) -> put_costs.ThreadSeconds:
        """The CPU time of each thread of all members, by its id and name."""
        members = (put_costs.thread_seconds(process.pid) for process in self.processes)
        return {thread: seconds for member in members for thread, seconds in member.items()}

    def run(self, plan: Plan, seconds: float, more: str = "") -> Report:
        endpoints = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        work = f"large --nodes {self.nodes} --seconds {seconds} --interval {plan.interval} --endpoints {endpoints}"
        others = ",".join(str(process.pid) for process in self.processes[1:])
        run = self.load(f"{work} --other-pids '{others}' {more}", seconds + LIST_LIMIT_S, plan.program)
        say(f"{self.name}: p99 {report.number(ms(run))} ms, {run['server_cores']:.2f} cores, {failures(run)}")
        keep(f"{self.name}-{plan.members}-{self.nodes}-{seconds:g}s.json", json.dumps(run))
        return run


@contextlib.contextmanager
def started(name: str, program: Path, plan: Plan, directory: Path) -> Iterator[Store]:
    limit_mib = 0 if name in ("etcd", "mem_etcd") else plan.memory_mib
    with servers.place(directory / f"nodes-{name}") as place, memory_limit.wrapper(limit_mib) as wrapper:
        certificates = security.make_certificates(place / "certificates") if plan.has_tls else None
        settings = {"METASTORE_SERVING_THREADS": str(plan.threads)}
        if name == "mem_etcd":
            yield start_mem_etcd(program, place)
        elif plan.members == 1:
            server = Server(name, place, program, settings, certificates, wrapper)
            yield Store(name, place, [server.port], [server.process], certificates=certificates)
        else:
            cluster = Cluster(name, place, program, wrapper, settings=settings, certificates=certificates)
            yield Store(name, place, cluster.ports, cluster.processes, certificates=certificates)


def start_mem_etcd(program: Path, place: Path) -> Store:
    """It listens on all addresses, so it gets a network namespace, which its clients enter."""
    port, log = servers.free_port(), place / "mem_etcd.log"
    (place / "wal").mkdir()
    flags = ["--port", port, "--wal-dir", place / "wal", "--wal-default", "fsync"]
    process = servers.start([*ISOLATED, program, *flags], log)
    namespace = Path(f"/proc/{process.pid}/ns/net")
    deadline = time.monotonic() + servers.START_LIMIT_S
    with contextlib.suppress(FileNotFoundError):
        while namespace.samefile("/proc/self/ns/net") and time.monotonic() < deadline:
            time.sleep(0.01)
    store = Store("mem_etcd", place, [port], [process], ["nsenter", f"--net={namespace}"])
    store.load("first-read", servers.START_LIMIT_S)
    return store


def keep(name: str, text: str) -> None:
    if results := os.environ.get("RESULTS"):
        Path(results).mkdir(parents=True, exist_ok=True)
        Path(results, name).write_text(text)


def ms(latencies: Report, figure: str = "p99_us") -> float:
    return math.nan if latencies.get(figure) is None else latencies[figure] / 1000


def failures(run: Report) -> str:
    return "; ".join(f"{count:,} × {text}" for text, count in run["failures"].items()) or "no failure"


def draw(name: str, title: str, runs: dict[str, Report]) -> None:
    curves = {
        server: [(window["end_s"], ms(window)) for window in run.get("windows", ()) if window["p99_us"]]
        for server, run in runs.items()
    }
    if curves := {server: points for server, points in curves.items() if points}:
        keep(name, plot.latency_over_time(title, curves))


def list_seconds(lists: Sequence[Report], keys: int) -> float:
    """The mean time for `keys` keys. A list that the end of the run has cut off counts with its rate."""
    listed = sum(one["keys"] for one in lists)
    return keys * sum(one["seconds"] for one in lists) / listed if listed else math.nan


def measure_nodes(programs: dict[str, Path], directory: Path, quick: bool) -> None:
    if mem_etcd := os.environ.get("MEM_ETCD"):
        programs = programs | {"mem_etcd": Path(mem_etcd).absolute()}
    names = os.environ.get("SERVERS", ",".join(programs)).split(",")
    counts = os.environ.get("MEMBERS", "1,3").split(",")
    if not set(names) <= set(programs) or not set(counts) <= {"1", "3"}:
        raise Failed(f"SERVERS must be of {','.join(programs)}, and MEMBERS of 1,3")
    for plan in (Plan(int(count), directory, quick) for count in counts):
        ladders = {}
        for name in (name for name in names if name != "mem_etcd" or (plan.members == 1 and not plan.has_tls)):
            with started(name, programs[name], plan, directory) as store:
                ladders[name] = climb(store, plan)
        runs = {name: steps[plan.nodes] for name, steps in ladders.items() if "kinds" in steps.get(plan.nodes, {})}
        cost_rows(plan, runs)
        ladder_rows(plan, ladders)
        draw(f"nodes-{plan.members}.svg", f"Writes of {plan}", runs)


def is_sustained(run: Report) -> bool:
    return not run["failures"] and not run.get("gave_up") and ms(run) < 1000 * P99_MAX_S


def climb(store: Store, plan: Plan) -> dict[int, Report]:
    """Grows one store step by step, up to the first step that fails. NODES is measured in any case."""
    steps: dict[int, Report] = {}
    for nodes in sorted({*plan.steps, plan.nodes}):
        if nodes != plan.nodes and not all(map(is_sustained, steps.values())):
            continue
        try:
            store.grow(nodes)
            if nodes == plan.nodes:
                steps[nodes] = costs(store, plan)
            else:
                give_up = f"--give-up {P99_MAX_S}" if plan.client == "h2" else ""
                steps[nodes] = store.run(plan, plan.step_seconds, give_up)
        except Failed as failure:
            say(str(failure))
            steps[nodes] = {"failures": {" ".join(str(failure).split()): 1}}
    return steps


def costs(store: Store, plan: Plan) -> Report:
    for process in store.processes:
        servers.reset_peak(process.pid)
    # The first list after a fill can take twice as long, which would flatter the lists under load.
    lists = [store.load("large-list", LIST_LIMIT_S, plan.program) for _ in range(2)]
    idle = min(lists, key=lambda one: one["seconds"])
    before = servers.disk_written_bytes(store.directory)
    threads_before = store.thread_seconds()
    run = store.run(plan, plan.seconds)
    threads = by_group(put_costs.seconds_between(threads_before, store.thread_seconds()))
    store.rest()
    written = servers.disk_written_bytes(store.directory) - before
    return run | {
        "idle_list": idle,
        "thread_seconds": threads,
        "written": written / plan.members / (run["bytes_put"] or math.nan),
        "peak_mib": max(servers.memory_mib(process.pid)[2] for process in store.processes),
        "disk_mib": servers.disk_mib(store.directory) / plan.members,
    }


def by_group(used: list[tuple[float, str]]) -> dict[str, list[float]]:
    """The CPU time of each thread, by the thread's group."""
    return {
        group: [seconds for seconds, name in used if name.startswith(names)] or [math.nan]
        for group, names in THREAD_GROUPS.items()
    }


def cost_rows(plan: Plan, runs: dict[str, Report]) -> None:
    def figures(run: Report) -> dict[str, float]:
        idle = run["idle_list"]
        writes = run["ops_per_s"] * run["seconds"] or math.nan
        return {
            "writes per second": run["ops_per_s"],
            "MB of acknowledged values": run["bytes_put"] / 1e6,
            "p50 of writes, ms": ms(run, "p50_us"),
            "p99 of writes, ms": ms(run),
            **{f"p99 of {kind}, ms": ms(run["kinds"].get(kind, {})) for kind in ("leases", "nodes", "pods", "events")},
            "longest write, ms": ms(run, "max_us"),
            "p99 from a write to its event, ms": ms(run["watch_lag"]),
            "failures": run["errors"],
            "p99 of failed writes, ms": ms(run.get("refusals", {})),
            "cores of all members": run["server_cores"],
            "CPU per write, µs": 1e6 * run["server_cores"] * run["seconds"] / writes,
            **{
                f"of it for {group}, {which}": 1e6 * combine(seconds) / writes
                for group, seconds in run["thread_seconds"].items()
                for which, combine in (("all threads", math.fsum), ("the busiest", max))
            },
            "cores of the client": run["load_cpu_s"] / run["seconds"],
            "list of all pods, idle store, s": idle["seconds"],
            "the same under the load, s": list_seconds(run["lists"], idle["keys"]),
            "bytes at the block device for each byte put and member": run["written"],
            "peak RSS of a member, MiB": run["peak_mib"],
            "files of a member, MiB": run["disk_mib"],
        }

    limit = memory_limit.described(plan.memory_mib)
    print(f"\n{plan} for {plan.seconds:g} s, with the client {plan.client}; core has {limit}:")
    report.head("figure", *runs)
    columns = [figures(run) for run in runs.values()]
    for label in columns[0] if columns else ():
        report.row(label, *(report.number(column[label]) for column in columns))


def ladder_rows(plan: Plan, ladders: dict[str, dict[int, Report]]) -> None:
    print(f"\nThe most nodes with a p99 below {1000 * P99_MAX_S:g} ms and no failure; {plan.step_seconds:g} s a step:")
    report.head("server", "nodes", "p99 ms", "cores", "list s", "sustained")
    for name, steps in ladders.items():
        for nodes, run in steps.items():
            outcome = "yes" if is_sustained(run) else f"**no**; {failures(run)}"
            if run.get("gave_up"):
                outcome += f"; given up after {run['seconds']:.0f} s"
            cells = ms(run), run.get("server_cores", math.nan), list_seconds(run.get("lists", ()), 10 * nodes)
            report.row(name, f"{nodes:,}", *map(report.number, cells), outcome)


def measure_soak(directory: Path, quick: bool) -> None:
    plan = Plan(1, directory, quick)
    if plan.client != "h2":
        raise Failed("the soak requires the client h2")
    sizes: list[tuple[float, int]] = []
    is_over = threading.Event()

    def sample(store: Store) -> None:
        began = time.monotonic()
        while not is_over.wait(plan.soak_seconds / 180):
            sizes.append((time.monotonic() - began, servers.disk_mib(store.directory)))

    with started("metastore", servers.CORE, plan, directory) as store:
        store.grow(plan.nodes)
        sampler = threading.Thread(target=sample, args=[store], daemon=True)
        sampler.start()
        run = store.run(plan, plan.soak_seconds, f"--window {plan.soak_seconds / 90}")
        is_over.set()
        sampler.join()
    print(f"\n{plan} for {plan.soak_seconds:,g} s, with {memory_limit.described(plan.memory_mib)}: {failures(run)}.")
    print("Events expire after an hour, and add to the store until then.")
    report.head("figure", "first third", "second", "last", "last ÷ first")
    thirds = [soak_figures(plan, run, sizes, third) for third in range(len(run["thirds"]))]
    for label in thirds[0]:
        cells = [third[label] for third in thirds]
        report.row(label, *map(report.number, cells), report.number(cells[-1] / (cells[0] or math.nan)))
    draw("soak.svg", f"Writes of {plan}", {"metastore": run})


def soak_figures(plan: Plan, run: Report, sizes: list[tuple[float, int]], third: int) -> dict[str, float]:
    def is_within(second: float) -> bool:
        return third < 3 * second / plan.soak_seconds <= third + 1

    windows = [window for window in run["windows"] if is_within(window["end_s"]) and "rss_mb" in window]
    return {
        "p50 of writes, ms": ms(run["thirds"][third], "p50_us"),
        "p99 of writes, ms": ms(run["thirds"][third]),
        "longest write, ms": ms(run["thirds"][third], "max_us"),
        "cores": statistics.mean(window["server_cores"] for window in windows),
        "list of all pods, s": list_seconds([one for one in run["lists"] if is_within(one["at_s"])], 10 * plan.nodes),
        "highest RSS, MiB": max(window["rss_mb"] for window in windows),
        "files at their largest, MiB": max((mib for second, mib in sizes if is_within(second)), default=math.nan),
    }
