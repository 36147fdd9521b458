"""Puts when each sync takes 2 ms more, as on a cloud disk. strace delays the syncs of both servers."""

import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

import report
import servers
from cluster import MEMBERS, Cluster
from servers import Server, bulk_fill, in_turns, say

DELAY_US = 2000
SYNCS = "fdatasync,fsync"
# strace 6.1 stops a thread at every system call until it has made one that is traced. A thread of
# glibc or of Go makes one of these as it starts.
FIRST_CALLS = "set_robust_list,sigaltstack"

MANY_OPS_MIN = 1.9
ONE_CLIENT_OPS_MIN = 1.0


class Size(Protocol):
    rounds: int
    seconds: float
    keys: int

    def timed(self) -> str: ...


def strace(plain: bool) -> list[str]:
    """The words in front of a server's command. With -D the server keeps the pid that was started."""
    traced = SYNCS if plain else f"{SYNCS},{FIRST_CALLS}"
    return f"strace -D -o /dev/null -f --seccomp-bpf -e trace={traced} -e inject={SYNCS}:delay_exit={DELAY_US}".split()


def obstacle(wrapper: list[str]) -> str:
    """Why strace cannot delay syncs here; empty if it can."""
    try:
        done = subprocess.run([*wrapper, "true"], capture_output=True, text=True, timeout=20)
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    # Without seccomp it only warns, and then stops every system call.
    return " ".join(done.stderr.split()) or (f"exit code {done.returncode}" if done.returncode else "")


def measure_slow_sync(size: Size, programs: dict[str, Path], directory: Path, plain_strace: bool) -> None:
    wrapper = strace(plain_strace)
    if why := obstacle(wrapper):
        print(f"\nPuts with slow syncs: **skipped**, because strace cannot run here ({why}).", flush=True)
        return
    say("puts with slow syncs")
    print(f"\nEach sync takes {DELAY_US / 1000:.0f} ms more, by `{' '.join(wrapper)}`:")
    report.head(*report.WORK_HEAD)
    with servers.place(directory / "slow-sync") as place:
        of_one_member(size, [Server(name, place, program, wrapper=wrapper) for name, program in programs.items()])
        of_a_cluster(size, [Cluster(name, place, program, wrapper) for name, program in programs.items()])


def compare(size: Size, label: str, both: list[Any], run: Callable[[Any], dict[str, Any]], ops_min: float) -> None:
    # Not `Server.measure`, which would take strace's CPU time for a disturbance.
    def settled(one: Server | Cluster) -> dict[str, Any]:
        servers.settle()
        return run(one)

    report.work_rows(label, in_turns(size.rounds, both, settled), (ops_min, None))


def of_one_member(size: Size, both: list[Server]) -> None:
    for server in both:
        server.load(bulk_fill(size.keys))
    puts = f"put --connections 10 --in-flight 100 --keys {size.keys} {size.timed()}"
    compare(size, "one member, 100 in flight", both, lambda server: server.load(puts), MANY_OPS_MIN)
    for server in both:
        server.stop()


def of_a_cluster(size: Size, both: list[Cluster]) -> None:
    for cluster in both:
        servers.load(cluster.ports[0], bulk_fill(size.keys))
    put = f"put --keys {size.keys} --warmup 0 --seconds {size.seconds}"
    puts = f"{put} --connections 4 --in-flight 33"

    def at(behind_leader: int) -> Callable[[Cluster], dict[str, Any]]:
        return lambda cluster: cluster.run(put, [(cluster.leader() + behind_leader) % MEMBERS])

    compare(size, "three members, 100 in flight", both, lambda cluster: cluster.run(puts), MANY_OPS_MIN)
    compare(size, "three members, one client at the leader", both, at(0), ONE_CLIENT_OPS_MIN)
    compare(size, "three members, one client at a follower", both, at(1), ONE_CLIENT_OPS_MIN)
    for cluster in both:
        cluster.stop()
