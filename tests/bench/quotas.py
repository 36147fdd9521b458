"""What quotas by prefix cost: the CPU of puts, and their latency while a new quota is measured."""

import re
import signal
import statistics
import time
from pathlib import Path
from typing import Protocol

import limits
import report
import servers
from servers import Failed, Server, bulk_fill, say
from usage import Figures, request, spread

PUT_CPU_MAX = 1.03
# A flush delays single puts by tens of milliseconds, also without a scan.
STALL_MAX_MS = 50

QUOTAS = 100
# The prefix of the load generator's keys.
PREFIX = "bench/"
NEVER_REACHED = "1024GiB/1000000000keys"
POLL_S = 0.02


class Size(Protocol):
    seconds: float
    large_rounds: int
    keys: int
    large_keys: int
    pairs: int


def measure_quotas(size: Size, directory: Path) -> None:
    """Without etcd or an earlier build: each target compares this core with itself."""
    with servers.place(directory / "quotas") as place:
        (place / "settings.env").touch()
        server = Server("metastore", place, variables={"METASTORE_ENV_FILE": str(place / "settings.env")})
        server.load(bulk_fill(size.keys))
        measure_puts(size, server)
        say(f"quotas: writing {size.large_keys:,} keys")
        server.load(bulk_fill(size.large_keys))
        # The scan then reads tables, and no cache contains them yet.
        server.restart(signal.SIGTERM)
        server.rest(10.0)
        measure_scan(size, server)
        server.stop()


def request_quotas(server: Server, quotas: list[str]) -> None:
    Path(server.variables["METASTORE_ENV_FILE"]).write_text(f"METASTORE_PREFIX_QUOTAS={','.join(quotas)}\n")
    server.process.send_signal(signal.SIGHUP)


def are_enforced(server: Server, count: int) -> bool:
    """Whether core has exactly this many quotas, and has measured them."""
    metrics = request(server.port, "/metrics").decode()
    return re.findall(r"^metastore_prefix_quota_measured\{.*\} (\S+)$", metrics, re.MULTILINE) == ["1"] * count


def enforce(server: Server, quotas: list[str]) -> float:
    """Returns the seconds until the quotas were in force. Their number must differ from the present one, or be 0."""
    began = time.monotonic()
    request_quotas(server, quotas)
    while not are_enforced(server, len(quotas)):
        check_deadline(server, began)
        time.sleep(POLL_S)
    return time.monotonic() - began


def check_deadline(server: Server, began: float) -> None:
    if time.monotonic() > began + servers.LOAD_LIMIT_S:
        raise Failed(f"core does not enforce the new quotas\n{server.log.read_text()[-2000:]}")


def checked(run: Figures) -> Figures:
    if run["errors"]:
        raise Failed(f"core has refused a put: {run['first_error']}")
    return run


def measure_puts(size: Size, server: Server) -> None:
    """One server has the quotas in every second run. Two servers would also differ in the state of their data."""
    say(f"quotas: puts with and without {QUOTAS} of them")
    load = f"put --connections 10 --in-flight 100 --keys {size.keys} --seconds {limits.PAIR_S} --warmup 0.1"
    # They sort on both sides of the prefix of the puts.
    others = [f"{'az'[number % 2]}/tenant-{number}/={NEVER_REACHED}" for number in range(QUOTAS - 1)]
    print(f"\nPuts to {size.keys:,} keys under one of {QUOTAS} quotas, 100 in flight; median (lowest–highest):")
    report.head("that quota", "CPU µs/put without quotas", "with", "CPU ×", "90 % interval", "pairs", "target")
    for label, limit, pairs_max, most in [
        ("has room", NEVER_REACHED, size.pairs, PUT_CPU_MAX),
        ("is full, and the puts overwrite", f"{size.keys}keys", 2 * limits.PAIRS_MIN, None),
    ]:
        pairs = compared(server, [f"{PREFIX}={limit}", *others], load, pairs_max)
        ratios = [limits.cpu_us(on) / limits.cpu_us(off) for off, on in pairs]
        low, high = limits.interval(ratios)
        sides = (spread(list(side), "cpu_us_per_op") for side in zip(*pairs, strict=True))
        cells = f"{statistics.median(ratios):.3f} ({min(ratios):.3f}–{max(ratios):.3f})", f"{low:.3f} to {high:.3f}"
        wanted = [limits.cpu_verdict(most, low, high)] if most else []
        report.row(label, *sides, *cells, len(pairs), report.verdict(wanted))


def compared(server: Server, quotas: list[str], load: str, pairs_max: int) -> list[tuple[Figures, Figures]]:
    """Pairs of runs without and with the quotas. No run overlaps a scan."""

    def run(load: str, order: tuple[int, int]) -> dict[int, Figures]:
        runs = {}
        for has_quotas in order:
            enforce(server, quotas if has_quotas else [])
            runs[has_quotas] = checked(server.load(load))
        return runs

    pairs = limits.compared(run, load, pairs_max)
    enforce(server, [])
    return pairs


def measure_scan(size: Size, server: Server) -> None:
    say("quotas: puts while a new one is measured")
    quotas = [f"{PREFIX}={NEVER_REACHED}"]
    idle_s = enforce(server, quotas)
    load = f"put --in-flight 10 --keys {size.large_keys} --warmup 0 --seconds {size.seconds / 2}"
    without: list[Figures] = []
    during: list[Figures] = []
    for _ in range(size.large_rounds):
        enforce(server, [])
        during.append(puts_during_change(server, load, quotas, 1))
        enforce(server, [])
        without.append(puts_during_change(server, load, [], int(during[-1]["loads"])))
    print(
        f"\nPuts to a prefix of {size.large_keys:,} keys, 10 in flight, while it gets a quota; "
        f"median (lowest–highest) of {size.large_rounds} runs:"
    )
    report.head("new quota", "puts/s", "p99 ms", "longest put, ms", "scan, s", "target")
    figures = ("ops_per_s", "p99_ms", "max_ms")
    more_ms = report.median(during, "max_ms") - report.median(without, "max_ms")
    wanted = [(f"longest ≤ {STALL_MAX_MS} ms more", more_ms <= STALL_MAX_MS)]
    report.row("no", *(spread(without, figure) for figure in figures), "", "")
    report.row("yes", *(spread(during, figure) for figure in (*figures, "scan_s")), report.verdict(wanted))
    print(f"\nWithout puts, the first scan after a start took {report.number(idle_s)} s.")


def puts_during_change(server: Server, load: str, quotas: list[str], loads_min: int) -> Figures:
    """Reloads the settings during the first load, and repeats the load until the quotas are in force."""
    runs: list[Figures] = []
    began = scan_s = None
    while scan_s is None or len(runs) < loads_min:
        writer = server.start_load(load)
        if began is None:
            time.sleep(limits.CHANGE_S)
            began = time.monotonic()
            request_quotas(server, quotas)
        # The metrics are also read after the scan, so that runs with and without one are disturbed alike.
        while writer.poll() is None:
            if are_enforced(server, len(quotas)) and scan_s is None:
                scan_s = time.monotonic() - began
            time.sleep(POLL_S)
        runs.append(checked(servers.reported(writer)))
        check_deadline(server, began)
    return {
        "ops_per_s": report.median(runs, "ops_per_s"),
        "p99_ms": max(run["p99_us"] for run in runs) / 1000,
        "max_ms": max(run["max_us"] for run in runs) / 1000,
        "scan_s": scan_s,
        "loads": len(runs),
    }
