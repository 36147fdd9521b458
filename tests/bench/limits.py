"""What limits and traces cost, and what they are worth. Runs with and without them take turns, until the ratio between them is
certain to 2 %."""
import contextlib
import json
import pathlib
import random
import signal
import socket
import statistics
import subprocess
import time

import report
import servers
from servers import Server, fill, say

# None of them is ever reached.
RULES = [f"{client}{what}=10000000" for client in ("", "client:") for what in
         ("Put", "Range", "Txn", "DeleteRange", "RangeStream", "read", "write", "watch", "lease", "all")]
LIMITED = {"METASTORE_RATE_LIMITS": ",".join(RULES)}
LOADS = [("puts, 100 in flight", "put --connections 10 --in-flight 100"), ("gets, 100 in flight", "get --connections 10 --in-flight 100")]

CERTAIN = 0.02
PAIR_S = 0.5
PAIRS_MIN = 5
# Core takes over changed settings in milliseconds.
CHANGE_S = 0.1

TOOLS = pathlib.Path(__file__).resolve().parent.parent / "tools" / "build"


def tracing(port, rate):
    return {"METASTORE_ENABLE_DISTRIBUTED_TRACING": "true", "METASTORE_DISTRIBUTED_TRACING_ADDRESS": f"localhost:{port}",
            "METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE": rate}


@contextlib.contextmanager
def hanging_collector():
    """A port that takes connections and never answers."""
    with socket.create_server(("localhost", 0)) as listener:
        yield listener.getsockname()[1]


@contextlib.contextmanager
def real_collector(place):
    """The port of the OpenTelemetry Collector; `None` without Go."""
    built = subprocess.run([str(TOOLS), "collector"], stdout=subprocess.PIPE, text=True, timeout=1800)
    if built.returncode == 3:
        say("SKIPPED: a collector that takes the traces, because Go is missing")
        yield None
        return
    built.check_returncode()
    port = servers.free_port()
    config = {"receivers": {"otlp": {"protocols": {"grpc": {"endpoint": f"127.0.0.1:{port}"}}}},
              "exporters": {"file": {"path": "/dev/null"}},
              "service": {"telemetry": {"metrics": {"level": "none"}},
                          "pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["file"]}}}}
    process = servers.start([pathlib.Path(built.stdout.strip()) / "collector", f"--config=yaml:{json.dumps(config)}"], place / "collector.log")
    until = time.monotonic() + servers.START_LIMIT_S
    while True:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            break
        if time.monotonic() > until or process.poll() is not None:
            raise servers.Failed(f"the collector does not listen\n{(place / 'collector.log').read_text()[-2000:]}")
        time.sleep(0.05)
    yield port
    servers.end(process)


def interval(ratios):
    """The 90 % interval of the median, by resampling."""
    dice = random.Random(1)
    medians = sorted(statistics.median(dice.choices(ratios, k=len(ratios))) for _ in range(2000))
    return medians[100], medians[1900]


def cpu_us(run):
    """Of the server, for each answer. Runs with refusals have no warmup: errors are counted from the start."""
    return run["server_cpu_s"] * 1e6 / (run["ops"] + run["errors"])


def at_once(first, second):
    """Two servers have the same load at the same time: what disturbs the machine disturbs both."""
    def run(load, order):
        both = (first, second)
        started = {place: servers.start_load(both[place].port, f"{load} --pid {both[place].process.pid}") for place in order}
        return {place: servers.reported(process) for place, process in started.items()}
    return run


def change(server, variables):
    """Puts these settings into force in place of those of its file."""
    file = pathlib.Path(server.variables["METASTORE_ENV_FILE"])
    file.write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
    server.process.send_signal(signal.SIGHUP)
    time.sleep(CHANGE_S)


def in_turns(server, variables):
    """One server has these settings in every second run. Two servers would differ in the state of their data, too."""
    def run(load, order):
        runs = {}
        for place in order:
            change(server, variables if place else {})
            runs[place] = server.load(load)
        return runs
    return run


def compared(run, load, pairs_max):
    """Pairs of runs, until the ratio of CPU is certain. Each side begins half of them."""
    pairs = []
    for number in range(pairs_max):
        runs = run(load, (0, 1) if number % 2 == 0 else (1, 0))
        pairs.append((runs[0], runs[1]))
        if len(pairs) >= PAIRS_MIN:
            low, high = interval([cpu_us(after) / cpu_us(before) for before, after in pairs])
            if high - low < CERTAIN:
                break
    return pairs


def cpu_verdict(most, low, high):
    """Not certain if the target lies in the interval."""
    return f"CPU ≤ {most}", None if low <= most < high else high <= most


def measure_limits(size, programs, directory):
    place = directory / "limits"
    place.mkdir()
    report.head("settings against all off", "load", "operations ×", "CPU per operation ×", "90 % interval", "pairs", "target")
    with hanging_collector() as hangs, real_collector(place) as takes:
        (place / "settings.env").touch()
        off = Server("off", place, variables={"METASTORE_ENV_FILE": str(place / "settings.env")})
        off.load(fill(size.keys))
        if "before" in programs:
            before = Server("before", place, programs["before"])
            before.load(fill(size.keys))
            measure_settings(size, "all off, against the program before", off, at_once(before, off), 0.97, 1.02)
            before.stop()
            before.remove()
        for port, its in [(takes, "a collector that takes them"), (hangs, "a collector that hangs")]:
            for label, variables, least, most in [
                (f"20 rules that are not reached, and 1 % of calls traced to {its}", LIMITED | tracing(port, "1%"), 0.97, 1.03),
                (f"every call traced to {its}", tracing(port, "100%"), 0.8, None),
            ] if port else []:
                measure_settings(size, label, off, in_turns(off, variables), least, most)
        change(off, {})
        measure_refusals(size, place, off)
        off.stop()
    measure_neighbours(size, place)


def measure_settings(size, label, server, run, least, most):
    say(label)
    for name, load in LOADS:
        pairs = compared(run, f"{load} --keys {size.keys} --seconds {PAIR_S} --warmup 0.1", size.pairs if most else PAIRS_MIN)
        operations = statistics.median(after["ops_per_s"] / before["ops_per_s"] for before, after in pairs)
        ratios = [cpu_us(after) / cpu_us(before) for before, after in pairs]
        low, high = interval(ratios)
        wanted = [(f"≥ {least}", operations >= least)] + ([cpu_verdict(most, low, high)] if most else [])
        height = f"; {server.memory_mib()[2]:.0f} MiB at its height" if not most else ""
        report.row(label, name, f"{operations:.3f}", f"{statistics.median(ratios):.3f}", f"{low:.3f} to {high:.3f}", len(pairs),
                   report.verdict(wanted) + height)


def measure_refusals(size, place, off):
    """What a refused put costs. The clients pause after a refusal. With 1,000 puts in flight the server has no pause."""
    say("refused puts")
    refusing = Server("refusing", place, variables={"METASTORE_RATE_LIMITS": "Put=1/1", "METASTORE_RATE_LIMIT_WAIT": "0"})
    load = f"put --connections 10 --in-flight 1000 --keys {size.keys} --seconds {PAIR_S} --warmup 0"
    pairs = compared(at_once(off, refusing), load, PAIRS_MIN)
    ratios = [cpu_us(after) / cpu_us(before) for before, after in pairs]
    low, high = interval(ratios)
    report.row("a limit that refuses nearly every put, against served puts", "puts, 1,000 in flight", "–", f"{statistics.median(ratios):.3f}",
               f"{low:.3f} to {high:.3f}", len(pairs), report.verdict([cpu_verdict(0.6, low, high)]))
    refusing.stop()
    refusing.remove()


def measure_neighbours(size, place):
    """A modest client beside a greedy one. They have different addresses."""
    server = Server("shared", place)
    server.load(fill(size.keys))
    modest = f"put --source 127.0.0.2 --connections 1 --in-flight 1 --keys {size.keys} {size.timed()}"
    probe = f"probe --path /livez {size.timed()}"
    print("\nOne client with one put at a time, beside another one:")
    report.head("the other client has in flight", "its puts/s", "modest client's p50 µs", "p99 µs", "errors", "/livez p99 µs", "max µs", "target")
    p99 = {}
    for greedy in (0, 1_000, 20_000):
        seconds = size.seconds + size.warmup + 1
        load = f"put --connections 4 --in-flight {greedy} --keys {size.keys} --warmup 0 --seconds {seconds}"
        other = servers.start_load(server.port, load) if greedy else None
        probes = servers.start_load(server.port, probe)
        run = server.load(modest)
        health = servers.reported(probes)
        beside = servers.reported(other) if other else {"ops_per_s": 0}
        p99[greedy] = run["p99_us"]
        wanted = [] if greedy < 20_000 else [("p99 ≤ 3 × that beside 1,000", run["p99_us"] <= 3 * p99[1_000]),
                                             ("no refusal", run["errors"] == 0), ("/livez < 10 ms", health["p99_us"] < 10_000)]
        report.row(f"{greedy:,}", report.number(beside["ops_per_s"]), *(report.number(run[figure]) for figure in ("p50_us", "p99_us")),
                   run["errors"], *(report.number(health[figure]) for figure in ("p99_us", "max_us")), report.verdict(wanted))
    server.stop()
