"""Many clients that list everything at once and read slowly, while the server has no more memory than the default pod."""
import memory_limit
import report
import servers
from servers import Server, fill, say

MEMORY = 512 << 20
CLIENTS = 200
# Each has its own address: the server shares its memory fairly among addresses.
HOSTS = 20
VALUE_BYTES = 100_000


def measure_crowd(size, programs, directory):
    with memory_limit.wrapper(MEMORY >> 20) as limited:
        if limited:
            measure_limited(programs, directory, limited)
        else:
            say("SKIPPED: crowd: needs root, and cgroup v1 with its controller memory")


def measure_limited(programs, directory, limited):
    keys = 1_000
    listed = f"--keys {keys} --value-bytes {VALUE_BYTES}"
    rows = []
    for name, program in programs.items():
        place = directory / f"crowd-{name}"
        place.mkdir()
        server = Server(name, place, program, wrapper=limited)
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
    print(f"\n{CLIENTS} clients that each list {keys * VALUE_BYTES / 1e6:.0f} MB at once and read 4 MB a second; the server has {MEMORY >> 20} MiB:")
    report.head("server", "whole answers", "errors", "s", "RSS at its height, MiB", "afterwards", "target")
    for row in rows:
        report.row(*row)
