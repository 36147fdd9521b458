"""A standby of etcd: its first copy beside `etcdctl make-mirror`, its lag, and how it catches up."""

import contextlib
import math
import shutil
import signal
import subprocess
import time
from pathlib import Path
from typing import Any, Protocol

import report
import servers
from servers import Failed, Server, bulk_fill, say
from snapshots import Step
from usage import Figures, spread

Run = dict[str, Any]

COPY_RATIO_MIN = 10
LAG_P99_MAX_MS = 200
# A load that reaches less of its rate does not show that a target is met.
RATE_SHARE_MIN = 0.99

VALUE_BYTES = 256
WARMUP_S = 2
CATCH_UP_LIMIT_S = 90
# The lag must stay within 200 ms (LAG_MAX in load/paced.rs) for this time.
CAUGHT_UP_S = 1
MIRROR_POLL_S = 0.5


class Size(Protocol):
    rounds: int
    standby_keys: int
    standby_rate: int
    paced_s: float
    away_s: float


class Standby:
    """One member with the default settings. `Server` would wait for a linearizable read, which a standby refuses."""

    process: subprocess.Popen[bytes]

    def __init__(self, place: Path, source: Server) -> None:
        self.source, self.url = source, f"http://127.0.0.1:{source.port}"
        self.data, self.log = place / "standby", place / "standby.log"
        self.port, self.peer = servers.free_port(), servers.free_port()

    def start(self) -> None:
        variables = {
            "METASTORE_DATA_DIR": str(self.data),
            "METASTORE_FOLLOW": self.url,
            "METASTORE_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{self.port}",
            "METASTORE_INITIAL_ADVERTISE_PEER_URLS": f"http://127.0.0.1:{self.peer}",
            "METASTORE_LOG_LEVEL": "warn",
        }
        self.process = servers.start([servers.CORE], self.log, variables)

    def wait_until_serving(self) -> None:
        deadline = time.monotonic() + servers.START_LIMIT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with contextlib.suppress(Failed):
                if not servers.load(self.port, "serializable-get --keys 1 --total 1")["errors"]:
                    return
            time.sleep(0.01)
        raise Failed(f"the standby does not serve\n{self.log.read_text()[-2000:]}")

    def peak_mib(self) -> float:
        if self.process.poll() is not None:
            raise Failed(f"the standby ended with {self.process.returncode}\n{self.log.read_text()[-2000:]}")
        return float(servers.memory_mib(self.process.pid)[2])


def compare_hashes(port: int, source_port: int) -> int:
    """Speed counts only if the copy is right. Returns the standby's revision."""
    own = servers.load(port, "checksum")
    if own["hash"] != servers.load(source_port, f"checksum --revision {own['revision']}")["hash"]:
        raise Failed(f"the standby's HashKV differs from the source's at revision {own['revision']}")
    return int(own["revision"])


def measure_standby(size: Size, programs: dict[str, Path], directory: Path) -> None:
    if "etcd" not in programs:
        say("SKIPPED: the section standby needs etcd's programs")
        return
    with servers.place(directory / "standby") as place:
        say(f"standby: writing {size.standby_keys:,} keys to etcd")
        source = Server("etcd", place, programs["etcd"])
        source.load(bulk_fill(size.standby_keys, VALUE_BYTES))
        alone = without_standby(size, source)
        standby = Standby(place, source)
        measure_copies(size, standby, mirror(size, source, place))
        following = follow(size, standby)
        catching_up = catch_up(size, standby)
        servers.end(standby.process)
        servers.end(source.process, signal.SIGKILL)
        load_rows(size, alone, following, catching_up)
        if warnings := standby.log.read_text():
            say(f"standby: its log ends with\n{warnings[-2000:]}")


def mirror(size: Size, source: Server, place: Path) -> Figures:
    """make-mirror puts one key at a time, so the second etcd's revision counts the keys."""
    say("standby: etcdctl make-mirror")
    with servers.place(place / "mirror") as own:
        target, log = Server("etcd", own, source.program), own / "etcdctl.log"
        etcdctl = [source.program.with_name("etcdctl"), f"--endpoints=127.0.0.1:{source.port}"]
        servers.settle(5.0)
        began, keys, seconds = time.monotonic(), 0, 0.0
        process = servers.start([*etcdctl, "make-mirror", f"127.0.0.1:{target.port}"], log)
        while keys < size.standby_keys and seconds < size.paced_s:
            time.sleep(MIRROR_POLL_S)
            keys, seconds = target.revision() - 1, time.monotonic() - began
        if process.poll() is not None or not keys:
            raise Failed(f"etcdctl make-mirror has failed\n{log.read_text()[-2000:]}")
        servers.end(process)
        servers.end(target.process, signal.SIGKILL)
    return {"keys": keys, "seconds": seconds, "keys_per_s": keys / seconds}


def measure_copies(size: Size, standby: Standby, mirrored: Figures) -> None:
    """Leaves the last copy running."""
    say("standby: the first copy")
    runs = [copy(size, standby)]
    for _ in range(size.rounds - 1):
        servers.end(standby.process)
        shutil.rmtree(standby.data)
        runs.append(copy(size, standby))
    if compare_hashes(standby.port, standby.source.port) != standby.source.revision():
        raise Failed("the first copy lacks revisions of the source")
    print(
        f"\nThe first copy of an idle etcd with {size.standby_keys:,} keys of {VALUE_BYTES} B and their history, "
        f"until the standby serves a read; median (lowest–highest) of {size.rounds} runs. "
        f"make-mirror copies to a second etcd, without history, once and for at most {size.paced_s:.0f} s:"
    )
    report.head("copy", "keys", "s", "keys/s", "peak RSS, MiB", "keys/s ×", "target")
    cells = (report.number(mirrored[figure]) for figure in ("keys", "seconds", "keys_per_s"))
    report.row("`etcdctl make-mirror`", *cells, "", "", "")
    ratio = report.ratio(runs, [mirrored], "keys_per_s")
    cells = (spread(runs, figure) for figure in ("seconds", "keys_per_s", "peak_mib"))
    verdict = report.verdict([(f"≥ {COPY_RATIO_MIN} ×", ratio >= COPY_RATIO_MIN)])
    report.row("`restore --follow` and start", f"{size.standby_keys:,}", *cells, report.number(ratio), verdict)


def copy(size: Size, standby: Standby) -> Figures:
    servers.settle(3.0)
    restore = first_copy(standby.url, standby.data)
    standby.start()
    standby.wait_until_serving()
    seconds = time.monotonic() - restore.began
    peak_mib = max(restore.peak_mib, standby.peak_mib())
    return {"seconds": seconds, "keys_per_s": size.standby_keys / seconds, "peak_mib": peak_mib}


def first_copy(url: str, data: Path) -> Step:
    command = [servers.CORE, "restore", "--follow", url, "--data-dir", data]
    return Step(command, data.with_suffix(".restore.log")).wait()


def paced(size: Size, operation: str, warmup_s: float, seconds: float) -> str:
    """At most 0.2 s of puts are in flight."""
    return (
        f"{operation} --rate {size.standby_rate} --connections 10 --in-flight {math.ceil(size.standby_rate / 5)} "
        f"--keys {size.standby_keys} --value-bytes {VALUE_BYTES} "
        f"--warmup {warmup_s} --seconds {seconds} --deadline {warmup_s + seconds + 30}"
    )


def without_standby(size: Size, source: Server) -> Run:
    say("standby: puts without a standby")
    servers.settle(5.0)
    return source.load(paced(size, "paced", WARMUP_S, size.paced_s))


def follow(size: Size, standby: Standby) -> Run:
    say("standby: puts while it follows")
    # A standby compares the hashes after its start.
    servers.settle(10.0)
    servers.reset_peak(standby.process.pid)
    run: Run = standby.source.load(f"{paced(size, 'paced', WARMUP_S, size.paced_s)} --standby 127.0.0.1:{standby.port}")
    return run | {"peak_mib": standby.peak_mib()}


def catch_up(size: Size, standby: Standby) -> Run:
    """One load lasts from before the stop until the standby has caught up. It measures from the standby's start."""
    say(f"standby: puts while it is away for {size.away_s:.0f} s, and catches up")
    source, start_s = standby.source, WARMUP_S + size.away_s
    work = paced(size, "catch-up", start_s, CATCH_UP_LIMIT_S)
    load = source.start_load(f"{work} --standby 127.0.0.1:{standby.port} --window {CAUGHT_UP_S}")
    start_at = time.monotonic() + start_s
    time.sleep(WARMUP_S)
    stopped_at_revision = source.revision()
    servers.end(standby.process)
    time.sleep(max(0.0, start_at - time.monotonic()))
    standby.start()
    missed = source.revision() - stopped_at_revision
    run: Run = servers.reported(load)
    run |= {"missed": missed, "peak_mib": standby.peak_mib()}
    compare_hashes(standby.port, standby.source.port)
    return run


def ms(figures: Run, name: str) -> str:
    return str(report.number(report.median([figures], name) / 1000))


def load_rows(size: Size, alone: Run, following: Run, catching_up: Run) -> None:
    def at_rate(holds: bool, rate: float) -> bool | None:
        return None if holds and rate < RATE_SHARE_MIN * size.standby_rate else holds

    print(f"\nPuts to etcd, paced at {size.standby_rate:,} a second; a latency counts from when the put was due:")
    report.head("standby", "s", "puts/s", "p50 ms", "p99 ms", "max ms", "p99 ×", "errors", "standby's peak RSS, MiB")
    for label, run in [("none", alone), ("follows", following), ("catches up", catching_up)]:
        pace = (report.number(run[figure]) for figure in ("seconds", "ops_per_s"))
        latencies = (ms(run, figure) for figure in ("p50_us", "p99_us", "max_us"))
        ratio = "" if run is alone else report.ratio_with_spread([run], [alone], "p99_us")
        report.row(label, *pace, *latencies, ratio, run["errors"], report.number(report.median([run], "peak_mib")))

    lag = following["lag"]
    is_prompt = following["has_all_events"] and report.median([lag], "p99_us") <= 1000 * LAG_P99_MAX_MS
    print("\nThe lag while it follows, from etcd's response to a put to the event on a watch at the standby:")
    report.head("p50 ms", "p99 ms", "p99.9 ms", "max ms", "target")
    verdict = report.verdict([(f"p99 ≤ {LAG_P99_MAX_MS} ms", at_rate(is_prompt, following["ops_per_s"]))])
    report.row(*(ms(lag, figure) for figure in ("p50_us", "p99_us", "p999_us", "max_us")), verdict)

    has_caught_up = catching_up["has_caught_up"]
    print(f"\nFrom the standby's start under that load, until its lag stays within 200 ms for {CAUGHT_UP_S} s:")
    report.head("away, s", "revisions missed", "s to catch up", "target")
    seconds = report.number(catching_up["seconds"]) if has_caught_up else f"> {CATCH_UP_LIMIT_S}"
    # Over both stretches, because the few puts of a short one do not show a rate.
    rate = (catching_up["missed"] + catching_up["ops"]) / (size.away_s + catching_up["seconds"])
    verdict = report.verdict([("catches up", at_rate(has_caught_up, rate))])
    report.row(report.number(size.away_s), f"{catching_up['missed']:,}", seconds, verdict)
