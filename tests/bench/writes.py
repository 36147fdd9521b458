"""What puts cost by the size of the value, also on a slow disk, and what large values cost when they are listed or deleted.

Counted is all that a server does for them: each begins freshly started, with nothing left to do, and the figures are final
when it has come to rest and has stopped.
"""
import shutil
import signal
import typing

import report
import slow_disk
from servers import fill, fresh, say


class Puts(typing.NamedTuple):
    label: str
    value_bytes: int
    keys: int
    targets: tuple  # least ratio of operations, greatest ratio of CPU, most bytes written for each byte of a value
    operation: str = "put"


PUTS = [
    Puts("put of 256 B, 100", 256, 20_000, (1.8, 0.5, 5)),
    Puts("put of 2 kB, 100", 2_000, 20_000, (1.8, 0.55, 5)),
    Puts("put of 10 kB, 100", 10_000, 20_000, (1.3, 0.8, 3)),
    Puts("put of 100 kB, 100", 100_000, 2_000, (1.2, 0.9, None)),
]
PUTS_ON_SLOW_DISK = [
    Puts("put of 256 B, 100", 256, 20_000, (None, None)),
    Puts("put of 2 kB, 100", 2_000, 20_000, (None, None)),
    Puts("put of 10 kB, 100", 10_000, 20_000, (0.8, None)),
    Puts("put of a pod of 10 kB, 100", 10_000, 20_000, (None, None), "put-objects"),
]

LARGE = "--prefix large/ --value-bytes 10000"
DELETING_WRITES_MAX = 0.1  # bytes for each byte deleted


def measure_puts(size, programs, directory, chosen):
    print("\nRandom overwrites, 100 in flight, of 20,000 keys (100 kB: 2,000):")
    report.head(*report.WORK_HEAD)
    for puts in PUTS:
        if not puts.label.startswith(chosen):
            continue
        say(puts.label)
        own = directory / "write"
        servers = filled(fresh(own, programs), puts)
        report.work_rows(puts.label, overwritten(servers, puts, size.rounds, size.writing_s), puts.targets)
        shutil.rmtree(own)


def measure_slow_disk(size, programs, directory, chosen, mb_per_s):
    """One long round: in short ones a server could put off what the disk does not take."""
    if lacking := slow_disk.missing():
        print(f"\nPuts on a slow disk: **skipped**, {lacking}.", flush=True)
        return
    print(f"\nThe same on a disk that takes {mb_per_s} MB/s, {size.slow_s:.0f} s without a pause:")
    report.head(*report.WORK_HEAD)
    for puts in PUTS_ON_SLOW_DISK:
        if not puts.label.startswith(chosen):
            continue
        say(f"{puts.label}, on a slow disk")
        with slow_disk.mounted(directory / "slow") as disk:
            servers = filled(fresh(disk.path / "write", programs), puts)
            disk.take(mb_per_s * 1_000_000)
            runs = overwritten(servers, puts, 1, size.slow_s)
            report.work_rows(puts.label, runs, puts.targets)
            if puts.operation == "put":
                # A server that fills the disk's rate waits for the disk, and one that is limited by its CPU time does not.
                rate = int(min(report.median(own, "ops_per_s") for own in runs.values()))
                for server in servers:
                    server.start()
                paced = overwritten(servers, puts, 1, size.slow_s, f"--rate {rate}")
                report.work_rows(f"{puts.label}, at most {rate:,} a second", paced, puts.targets)
        shutil.rmtree(directory / "slow")


def filled(servers, puts):
    for server in servers:
        # 500 values of 100 kB are about as much as one client may have in flight (docs/reference/limits.md).
        work = fill(puts.keys, more=f"--value-bytes {puts.value_bytes} --in-flight 100")
        server.load(work if puts.operation == "put" else work.replace("fill", puts.operation, 1))
        begin_anew(server)
    return servers


def begin_anew(server):
    """Restarts each server, so that rows from before are on the disk when counting begins."""
    server.restart(signal.SIGTERM)
    server.rest()


def overwritten(servers, puts, rounds, seconds, more=""):
    """The reports of each server's rounds, with CPU and bytes written of all rounds and of what was left to do after them."""
    work = f"{puts.operation} --connections 10 --in-flight 100 --warmup 0 --seconds {seconds} --keys {puts.keys} --value-bytes {puts.value_bytes} {more}"
    begun = {server.name: (server.revision(), server.cpu_s()) for server in servers}
    runs = {server.name: [] for server in servers}
    written = {server.name: 0 for server in servers}
    for number in range(rounds):
        for server in servers if number % 2 == 0 else reversed(servers):
            before = server.disk_written_bytes()
            runs[server.name].append(server.measure(work))
            server.rest()
            written[server.name] += server.disk_written_bytes() - before
    for server in servers:
        revision, cpu_s = begun[server.name]
        # Each put is a revision: those of repeated runs count too.
        done = server.revision() - revision
        before = server.disk_written_bytes()
        cpu_s = server.stop() - cpu_s
        written[server.name] += server.disk_written_bytes() - before
        whole = {"cpu_us_per_op": cpu_s * 1e6 / done, "written": written[server.name] / (done * puts.value_bytes)}
        runs[server.name] = [run | whole for run in runs[server.name]]
    return runs


def measure_large_values(size, programs, directory):
    """Keys without their values, then half of all deleted."""
    keys, deleted = size.large_values, size.large_values // 2
    servers = fresh(directory / "large-values", programs)
    lists = {server.name: [] for server in servers}
    for server in servers:
        say(f"{server.name}: {keys:,} values of 10 kB")
        server.load(fill(keys, more=LARGE))
        begin_anew(server)
    for number in range(size.rounds):
        for server in servers if number % 2 == 0 else reversed(servers):
            lists[server.name].append(server.measure(f"list {size.timed()} --keys {keys} {LARGE}"))
    report.head(*report.WORK_HEAD)
    report.work_rows(f"list {keys:,} keys of 10 kB, keys only", lists, (1.0, None))
    report.head(f"{deleted // 100:,} MB of 10 kB values deleted by one call", "answered after s", "CPU s", "MB written", "target")
    for server in servers:
        before, cpu_s = server.disk_written_bytes(), server.cpu_s()
        answered = server.load(f"delete --keys {deleted} {LARGE}")["seconds"]
        server.rest()
        cpu_s = server.stop() - cpu_s
        written = server.disk_written_bytes() - before
        most = DELETING_WRITES_MAX * deleted * 10_000
        wanted = [] if server.name == "etcd" else [(f"≤ {most / 1e6:.0f} MB", written <= most)]
        report.row(server.name, *map(report.number, (answered, cpu_s, written / 1e6)), report.verdict(wanted))
