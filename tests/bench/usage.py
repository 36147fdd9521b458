"""What usage by prefix costs: the CPU of puts, the time and memory of a scan, and the page during a scan."""

import base64
import contextlib
import http.client
import json
import os
import random
import shutil
import signal
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Protocol

import limits
import report
import servers
from servers import Failed, Server, bulk_fill, say
from snapshots import Step

Figures = dict[str, float]

PUT_CPU_MAX = 1.03
SCAN_TIME_MAX = 12
# Ten times the data may take this much more memory, because the allocator takes memory in large steps.
NOISE_MIB = 4
PAGE_MAX_MS = 50

OFF = {"METASTORE_USAGE_INTERVAL": "0"}
# Each key is written this many times, so that the store contains history.
VERSIONS = 2
VALUE_BYTES = 256
TXN_PUTS = 125
WRITERS = 4
# The thread `usage` checks once a second whether a scan is due. A check takes far less CPU than a slice of a scan.
FIRST_SCAN_S = 1.2
SLICE_CPU_MIN_S = 0.001
# The sidecar refuses more than 50 requests a second for the page.
PAGE_PAUSE_S = 0.025
PAGE_TITLE = b"Usage by prefix"
HTTP_LIMIT_S = 60


class Size(Protocol):
    seconds: float
    large_rounds: int
    usage_keys: int


def measure_usage(size: Size, directory: Path) -> None:
    """Without etcd or an earlier build: each target compares this core with itself."""
    counts = (size.usage_keys // 10, size.usage_keys)
    with servers.place(directory / "usage-keys") as place:
        stores = {count: filled(place, count, has_prefixes=False) for count in counts}
        measure_scans(size, "keys in one prefix", stores)
        measure_puts(size, stores[size.usage_keys])
    with servers.place(directory / "usage-prefixes") as place:
        stores = {count: filled(place, count, has_prefixes=True) for count in counts}
        measure_scans(size, "prefixes of one key", stores)
        measure_page(size, stores[size.usage_keys])


def filled(place: Path, keys: int, has_prefixes: bool) -> Server:
    """A stopped core that scans only on request, and whose rows are in tables."""
    say(f"usage: writing {keys:,} {'prefixes' if has_prefixes else 'keys'}")
    server = Server(str(keys), place, variables=OFF)
    if has_prefixes:
        fill_prefixes(server, keys)
    else:
        server.load(bulk_fill(keys, VALUE_BYTES, f"--total {VERSIONS * keys}"))
    server.restart(signal.SIGTERM)
    server.rest(10.0)
    server.stop()
    return server


def fill_prefixes(server: Server, count: int) -> None:
    """Uses the JSON gateway, because the keys of the load generator share one prefix."""
    values = [base64.b64encode(random.randbytes(VALUE_BYTES)).decode() for _ in range(4096)]

    def put(number: int) -> str:
        key = base64.b64encode(f"bench/{number:012}/".encode().ljust(32, b".")).decode()
        return f'{{"requestPut":{{"key":"{key}","value":"{values[number % len(values)]}"}}}}'

    def write(first: int) -> None:
        puts = ",".join(map(put, range(first, min(first + TXN_PUTS, count))))
        request(server.port, "/v3/kv/txn", f'{{"success":[{puts}]}}')

    with ThreadPoolExecutor(WRITERS) as writers:
        list(writers.map(write, [*range(0, count, TXN_PUTS)] * VERSIONS))


def request(port: int, path: str, body: str | None = None) -> bytes:
    """The body of a successful response, on a new connection. A request with a body is a POST."""
    try:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=HTTP_LIMIT_S)) as connection:
            connection.request("POST" if body else "GET", path, body and body.encode())
            response = connection.getresponse()
            content = response.read()
    except (OSError, http.client.HTTPException) as error:
        raise Failed(f"{path}: {error}") from None
    if response.status != http.client.OK:
        raise Failed(f"{path}: status {response.status}: {content[:200]!r}")
    return content


def pid(server: Server) -> int:
    assert server.process
    return int(server.process.pid)


def thread_cpu_s(server: Server) -> float:
    """The CPU time of the thread `usage`. `stat` counts in ticks of 10 ms, which is too coarse for a small scan."""
    for task in Path(f"/proc/{pid(server)}/task").iterdir():
        with contextlib.suppress(OSError):  # another thread has ended
            if (task / "comm").read_text() == "usage\n":
                return int((task / "schedstat").read_text().split()[0]) / 1e9
    raise Failed("core has no thread `usage`")


def start_command(server: Server, wait_s: int = 3600) -> Step:
    """`metastore-sidecar usage`, which requests a fast scan unless `wait_s` is 0."""
    log = server.log.with_suffix(".usage.log")
    log.unlink(missing_ok=True)
    command = [servers.SIDECAR, "usage", "--json", "--wait", wait_s]
    return Step(command, log, {"METASTORE_DATA_DIR": str(server.data)})


def printed(command: Step) -> Any:
    return json.loads(command.wait().log.read_text())


def spread(runs: list[Figures], figure: str) -> str:
    values = [run[figure] for run in runs]
    return f"{report.number(statistics.median(values))} ({report.number(min(values))}–{report.number(max(values))})"


def measure_scans(size: Size, label: str, stores: dict[int, Server]) -> None:
    say(f"usage: scans of {label}")
    runs: dict[int, list[Figures]] = {keys: [] for keys in stores}
    for _ in range(size.large_rounds):
        for keys, server in stores.items():
            runs[keys].append(scan(server, keys))
    print(f"\nA fast scan, with {VERSIONS} versions of each key; median (lowest–highest) of {size.large_rounds} runs:")
    report.head(label, "ms", "CPU ms", "growth of RSS, MiB", "time ×", "CPU ×", "target")
    tenth, whole = runs.values()
    more_mib = report.median(whole, "growth_mib") - report.median(tenth, "growth_mib")
    wanted = [
        (f"time ≤ {SCAN_TIME_MAX} ×", report.ratio(whole, tenth, "ms") <= SCAN_TIME_MAX),
        (f"no more memory (± {NOISE_MIB} MiB)", more_mib <= NOISE_MIB),
    ]
    ratios = [report.ratio_with_spread(whole, tenth, figure) for figure in ("ms", "cpu_ms")]
    for keys, own in runs.items():
        cells = (spread(own, figure) for figure in ("ms", "cpu_ms", "growth_mib"))
        report.row(f"{keys:,}", *cells, *([*ratios, report.verdict(wanted)] if own is whole else [""] * 3))


def scan(server: Server, keys: int) -> Figures:
    """Uses a new process, which has no earlier result to repeat and no memory of an earlier scan to use again."""
    server.start()
    servers.settle(1.0)
    servers.reset_peak(pid(server))
    rss_mib, cpu_s = server.memory_mib()[0], thread_cpu_s(server)
    usage = printed(start_command(server))
    figures = {
        "ms": float(usage["scan_ms"]),
        "cpu_ms": 1000 * (thread_cpu_s(server) - cpu_s),
        "growth_mib": server.memory_mib()[2] - rss_mib,
    }
    server.stop()
    if usage["total"]["keys"] != keys or not usage["total"]["history_bytes"]:
        raise Failed(f"a scan of {keys:,} keys with history has reported {usage['total']}")
    return figures


def measure_puts(size: Size, store: Server) -> None:
    """All runs begin with the same files and make the same puts, so that they also flush and compact alike."""
    say("usage: puts with and without it")
    load = f"put --connections 10 --in-flight 100 --keys {size.usage_keys} --warmup 0"
    total = int(puts(store, OFF, f"{load} --seconds {size.seconds}")["ops"])
    off: list[Figures] = []
    on: list[Figures] = []
    sides = [(off, OFF), (on, {})]
    for number in range(2 * size.large_rounds):
        for runs, variables in sides if number % 2 == 0 else reversed(sides):
            runs.append(puts(store, variables, f"{load} --total {total}"))
    ratios = [more["cpu_us_per_op"] / less["cpu_us_per_op"] for less, more in zip(off, on, strict=True)]
    low, high = limits.interval(ratios)
    print(f"\n{total:,} puts to {size.usage_keys:,} keys, 100 in flight; median (lowest–highest) of {len(on)} runs:")
    report.head("usage", "puts/s", "CPU µs/put", "thread `usage`, % of CPU", "CPU ×", "90 % interval", "target")
    figures = ("ops_per_s", "cpu_us_per_op", "thread_percent")
    report.row("off", *(spread(off, figure) for figure in figures), "", "", "")
    most_percent = 100 * (PUT_CPU_MAX - 1)
    wanted = [
        limits.cpu_verdict(PUT_CPU_MAX, low, high),
        (f"thread ≤ {most_percent:.0f} %", report.median(on, "thread_percent") <= most_percent),
    ]
    cells = f"{statistics.median(ratios):.3f} ({min(ratios):.3f}–{max(ratios):.3f})", f"{low:.3f} to {high:.3f}"
    report.row("default", *(spread(on, figure) for figure in figures), *cells, report.verdict(wanted))
    print(
        f"\nThe periodic scan lasted for the whole load in {sum(run['is_scanning'] for run in on)} of {len(on)} runs. "
        "The thread's share excludes the sampling of writes, which a serving thread does."
    )


def puts(store: Server, variables: dict[str, str], load: str) -> Figures:
    """One run on a copy of the store. Unless usage is off, a periodic scan begins before the load."""
    with servers.place(store.data.with_name("copy")) as place:
        server = Server("metastore", place, variables=variables)
        server.stop()
        server.remove()
        shutil.copytree(store.data, server.data, copy_function=link_or_copy)
        server.start()
        time.sleep(FIRST_SCAN_S)
        has_begun = thread_cpu_s(server) >= SLICE_CPU_MIN_S
        run: Figures = server.load(load)
        if run["errors"]:
            raise Failed(f"core has refused a put: {run['first_error']}")
        # Counted from the start of core, so that the first slice of the scan is included.
        run["thread_percent"] = 100 * thread_cpu_s(server) / server.cpu_s()
        run["is_scanning"] = has_begun and not has_result(server)
        servers.end(server.process, signal.SIGKILL)
    return run


def link_or_copy(source: str, target: str) -> None:
    """RocksDB never changes a table. Writing a copy of it to the disk would disturb the run."""
    if source.endswith((".sst", ".blob")):
        os.link(source, target)
    elif not Path(source).is_socket():
        shutil.copy2(source, target)


def has_result(server: Server) -> bool:
    try:
        start_command(server, wait_s=0).wait()
    except Failed as failure:
        if "no scan has finished" not in str(failure):
            raise
        return False
    return True


def measure_page(size: Size, server: Server) -> None:
    say("usage: the page during scans")
    # Without periodic scans the page shows no usage.
    server.variables = {}
    server.start()
    start_command(server).wait()
    port, log = servers.free_port(), server.log.with_suffix(".sidecar.log")
    variables = {
        "METASTORE_DATA_DIR": str(server.data),
        "METASTORE_SIDECAR_LISTEN": f"127.0.0.1:{port}",
        # A compaction would remove the history.
        "METASTORE_AUTO_COMPACT": "false",
        "METASTORE_LOG_LEVEL": "error",
    }
    sidecar = servers.start([servers.SIDECAR], log, variables)
    wait_for_usage(port, log)
    idle_ms = [page_ms(port) for _ in range(round(size.seconds / PAGE_PAUSE_S) + 1)]
    scanning_ms: list[float] = []
    while len(scanning_ms) < 2 * len(idle_ms):
        # Core skips the scan of a store that has not changed.
        server.load("put --keys 1 --total 1")
        command = start_command(server)
        while not command.has_ended():
            scanning_ms.append(page_ms(port))
    servers.end(sidecar)
    server.stop()
    print(f"\nThe sidecar's page with {size.usage_keys:,} prefixes, a new connection each:")
    report.head("core", "requests", "p50 ms", "p99 ms", "max ms", "target")
    for label, times, wanted in [
        ("idle", idle_ms, []),
        ("during fast scans", scanning_ms, [(f"max ≤ {PAGE_MAX_MS} ms", max(scanning_ms) <= PAGE_MAX_MS)]),
    ]:
        cells = (report.number(sorted(times)[(len(times) - 1) * percent // 100]) for percent in (50, 99, 100))
        report.row(label, len(times), *cells, report.verdict(wanted))


def wait_for_usage(port: int, log: Path) -> None:
    deadline = time.monotonic() + servers.START_LIMIT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(Failed):
            page_ms(port)
            return
        time.sleep(0.1)
    raise Failed(f"the sidecar's page never shows the usage\n{log.read_text()[-2000:]}")


def page_ms(port: int) -> float:
    """The response time of one request, which is followed by a pause."""
    began = time.monotonic()
    page = request(port, "/?format=html")
    elapsed_ms = 1000 * (time.monotonic() - began)
    if PAGE_TITLE not in page:
        raise Failed("the sidecar's page does not show the usage")
    time.sleep(PAGE_PAUSE_S)
    return elapsed_ms
