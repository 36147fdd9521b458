"""The time and memory of `metastore-core undo --apply`, from the history and from a backup, and of `--list`."""

import base64
import contextlib
import json
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

import report
import servers
from servers import Failed, Server, bulk_fill, say
from snapshots import NOISE_MIB, Step, start_sidecar
from usage import Figures, pid, request, spread

# For a tenth of the large store, which is 100,000 keys in a full run.
TIME_MAX_S = 10
# By default the cache grows with the data. This is its size in a container of 512 MiB.
FIXED_CACHE = {"METASTORE_BLOCK_CACHE_BYTES": "64MiB"}
# The stored log repeats these steps: write these keys one by one, delete them, and compact.
BURST_KEYS = 10_000
# Ten times the log may take this many times as long.
LIST_GROWTH_MAX = 12
FIGURES = ("seconds", "keys_per_s", "command_mib", "core_mib")


class Size(Protocol):
    rounds: int
    large_keys: int

    def timed(self) -> str: ...


def measure_undo(size: Size, directory: Path) -> None:
    few, many = size.large_keys // 10, size.large_keys
    with servers.place(directory / "undo-history") as place:
        small, large, client_mib = from_history(size, Server("metastore", place, variables=FIXED_CACHE), few, many)
    with servers.place(directory / "undo-backup") as place:
        backup = from_backup(size, Server("metastore", place, variables=FIXED_CACHE), few)
    print("\n`undo --apply` of deleted keys with 256 B; median (lowest–highest):")
    report.head("source", "keys", "runs", "s", "keys/s", "peak RSS of the command, MiB", "of core", "target")

    def in_time(runs: list[Figures]) -> tuple[str, bool]:
        return f"≤ {TIME_MAX_S} s", report.median(runs, "seconds") <= TIME_MAX_S

    def flat(figure: str, program: str) -> tuple[str, bool]:
        more_mib = report.median(large, figure) - max(run[figure] for run in small)
        return f"{program} ≤ {NOISE_MIB} MiB more", more_mib <= NOISE_MIB

    for source, keys, runs, wanted in [
        ("history", few, small, [in_time(small)]),
        ("history", many, large, [flat("command_mib", "the command"), flat("core_mib", "core")]),
        ("a backup", few, backup, [in_time(backup)]),
    ]:
        cells = (spread(runs, figure) if len(runs) > 1 else report.number(runs[0][figure]) for figure in FIGURES)
        report.row(source, f"{keys:,}", len(runs), *cells, report.verdict(wanted))
    print(f"\nWhile a client wrote the {many:,} keys instead, core's peak RSS was {report.number(client_mib)} MiB.")
    with servers.place(directory / "undo-list") as place:
        measure_list(size, Server("metastore", place, variables=FIXED_CACHE), max(1, few // BURST_KEYS))


def measure_list(size: Size, server: Server, bursts: int) -> None:
    """Lists the first tenth of one stored log, and all of it, in turns."""
    target, log = server.data.with_name("backups"), server.log.with_name("sidecar.log")
    sidecar, _, variables = start_sidecar(server.data, target, log)
    Step([servers.SIDECAR, "backup"], log, variables).wait()
    say(f"undo: a stored log of {10 * bursts * BURST_KEYS:,} puts")
    ends = []
    for _ in range(10 * bursts):
        server.load(servers.fill(BURST_KEYS, more="--prefix few/ --value-bytes 256"))
        server.load(f"delete --prefix few/ --keys {BURST_KEYS}")
        ends.append(server.revision())
        request(server.port, "/v3/kv/compaction", json.dumps({"revision": ends[-1]}))
    # The first run waits until the sidecar has stored the last revision.
    list_deletes(server, target, ends[-1], 10 * bursts)
    servers.end(sidecar)
    server.stop()
    runs: dict[int, list[Figures]] = {bursts: [], 10 * bursts: []}
    for _ in range(size.rounds):
        for number, figures in runs.items():
            figures.append(list_deletes(server, target, ends[number - 1], number))
    small, large = runs.values()
    growth = report.median(large, "seconds") / report.median(small, "seconds")
    more_mib = report.median(large, "command_mib") - max(run["command_mib"] for run in small)
    wanted = [
        (f"≤ {LIST_GROWTH_MAX} times as long", growth <= LIST_GROWTH_MAX),
        (f"≤ {NOISE_MIB} MiB more", more_mib <= NOISE_MIB),
    ]
    print("\n`undo --list` of a stored log with values of 256 B; median (lowest–highest):")
    report.head("puts", "s", "peak RSS of the command, MiB", "target")
    for number, figures in runs.items():
        verdict = report.verdict(wanted) if figures is large else ""
        report.row(f"{number * BURST_KEYS:,}", spread(figures, "seconds"), spread(figures, "command_mib"), verdict)


def list_deletes(server: Server, backups: Path, revision: int, bursts: int) -> Figures:
    source = ["--from", backups.as_uri(), "--scratch", server.data.parent, "--to-revision", revision]
    log = server.log.with_name("list.log")
    log.unlink(missing_ok=True)
    command = Step([servers.CORE, "undo", "few/", "--list", *source, "--limit", 1000, "--json"], log, {})
    command_mib = peak_mib(command)
    listed = json.loads(log.read_text().splitlines()[-1])["bursts"]
    if (found := sum(burst["count"] for burst in listed)) != bursts * BURST_KEYS:
        raise Failed(f"undo has listed {found:,} of {bursts * BURST_KEYS:,} deletes")
    return {"seconds": command.seconds, "command_mib": command_mib}


def peak_mib(command: Step) -> float:
    """Waits for the command. The peak that the kernel reports at its exit is at least the RSS of this script."""
    peak = 0.0
    while not command.has_ended():
        with contextlib.suppress(KeyError):  # it has just exited
            peak = servers.memory_mib(command.process.pid)[2]
        time.sleep(0.005)
    return peak


def from_history(size: Size, server: Server, few: int, many: int) -> tuple[list[Figures], list[Figures], float]:
    """Both sizes use one core whose caches are full. Otherwise only the larger undo would fill them."""
    say(f"undo: writing {few + many:,} keys")
    server.load(bulk_fill(few, more="--prefix few/"))
    server.load(bulk_fill(many, more="--prefix many/"))
    server.load(f"range --prefix many/ --keys {many} --in-flight 4 {size.timed()}")
    small = [undo(server, "few/", few, server.revision()) for _ in range(size.rounds)]
    large = [undo(server, "many/", many, server.revision())]
    server.load(f"delete --prefix many/ --keys {many}")
    servers.settle(3.0)
    servers.reset_peak(pid(server))
    server.load(bulk_fill(many, more="--prefix many/"))
    client_mib = server.memory_mib()[2]
    server.stop()
    return small, large, client_mib


def from_backup(size: Size, server: Server, keys: int) -> list[Figures]:
    """The store contains only these keys, because the command copies the whole backup."""
    say(f"undo: a backup of {keys:,} keys")
    server.load(bulk_fill(keys, more="--prefix few/"))
    revision, target, log = server.revision(), server.data.with_name("backups"), server.log.with_name("sidecar.log")
    sidecar, _, variables = start_sidecar(server.data, target, log)
    Step([servers.SIDECAR, "backup"], log, variables).wait()
    servers.end(sidecar)
    source = ["--from", target.as_uri(), "--scratch", server.data.parent]
    runs = [undo(server, "few/", keys, revision, source) for _ in range(size.rounds)]
    server.stop()
    return runs


def undo(server: Server, prefix: str, keys: int, revision: int, source: Sequence[object] = ()) -> Figures:
    """Deletes all keys of the prefix, and measures the command that brings them back."""
    say(f"undo: {keys:,} keys")
    server.load(f"delete --prefix {prefix} --keys {keys}")
    servers.settle(3.0)
    servers.reset_peak(pid(server))
    words = [servers.CORE, "undo", prefix, "--to-revision", revision, *source, "--apply", "--wait", 0]
    command = Step(words, server.log.with_name("undo.log"), {"METASTORE_DATA_DIR": str(server.data)})
    command_mib = peak_mib(command)
    core_mib = server.memory_mib()[2]
    if (found := count(server, prefix)) != keys:
        raise Failed(f"undo has brought back {found:,} of {keys:,} keys\n{command.log.read_text()[-2000:]}")
    return dict(zip(FIGURES, (command.seconds, keys / command.seconds, command_mib, core_mib), strict=True))


def count(server: Server, prefix: str) -> int:
    first, end = (base64.b64encode(key.encode()).decode() for key in (prefix, f"{prefix}~"))
    response = request(server.port, "/v3/kv/range", json.dumps({"key": first, "range_end": end, "count_only": True}))
    return int(json.loads(response).get("count", 0))
