"""Many grpc-go clients resume a watch at the same time, while core has no more memory than the default pod."""

import contextlib
import math
import os
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

import memory_limit
import report
import servers
from servers import Failed, Server, say

MEMORY_MIB = 512
# Clients, values, and the bytes of a value.
CROWDS = [(300, 2_000, 10_000), (3_000, 10_000, 200)]
QUICK_CROWDS = [(10, 200, 10_000), (30, 1_000, 200)]
DEADLINE_S = 600
SAMPLE_S = 0.05


def compile_client(directory: Path) -> Path:
    program = directory / "grpc-go"
    command = ["go", "build", "-mod=readonly", "-trimpath", "-o", str(program), "."]
    source = Path(__file__).with_name("grpc-go")
    if subprocess.run(command, cwd=source, env=os.environ | {"CGO_ENABLED": "0"}, check=False).returncode:
        raise Failed("the client grpc-go does not compile")
    return program


def resumed(name: str, program: Path, directory: Path, client: Path, work: str) -> dict[str, Any]:
    """The client's report for a fresh server, with the server's peak memory and its state afterwards."""
    # The server ends before the pool is joined, so that an interrupted run does not wait for the client's deadline.
    with (
        servers.place(directory / "resume-clients") as place,
        ThreadPoolExecutor(1) as pool,
        memory_limit.wrapper(0 if name == "etcd" else MEMORY_MIB) as limited,
    ):
        server = Server(name, place, program, wrapper=limited)
        servers.settle()
        run = pool.submit(servers.load, server.port, work, limit=DEADLINE_S + 30, client=client)
        peak_mib = math.nan
        is_done = False
        while not is_done:
            is_done = bool(wait([run], SAMPLE_S).done)
            # A killed process reports no memory, so its last sample counts.
            with contextlib.suppress(KeyError):
                peak_mib = server.memory_mib()[2]
        code = server.process.poll()
        state = {None: "serves", -signal.SIGKILL: "killed"}.get(code, f"ended with {code}")
        if code is not None and (failure := run.exception()):
            figures = {"seconds": math.nan, "complete": 0, "resets": 0, "first_error": str(failure)}
        else:
            figures = run.result()
        return figures | {"peak_mib": peak_mib, "state": state}


def meets_target(runs: dict[str, dict[str, Any]], clients: int) -> bool | None:
    ours = runs["metastore"]
    if ours["complete"] < clients or ours["state"] != "serves":
        return False
    if "etcd" not in runs:
        return None
    if ours["seconds"] <= runs["etcd"]["seconds"]:
        return True
    # If etcd has not finished, its time is only a lower bound.
    return False if runs["etcd"]["complete"] == clients else None


def measure_clients(programs: dict[str, Path], directory: Path, quick: bool) -> None:
    if not shutil.which("go"):
        say("SKIPPED: resume: the clients require Go")
        return
    client = compile_client(directory)
    print("\ngrpc-go clients resume a watch at the same time, each from one of 100 revisions.")
    print(f"Core has {memory_limit.described(MEMORY_MIB)}; etcd runs without a limit:")
    columns = "s", "clients with all events", "stream resets", "peak RSS MiB", "afterwards", "target"
    report.head("clients", "behind", "server", *columns)
    for clients, values, value_bytes in QUICK_CROWDS if quick else CROWDS:
        work = f"resume --clients {clients} --values {values} --value-bytes {value_bytes} --deadline {DEADLINE_S}"
        runs = {}
        for name, program in programs.items():
            run = runs[name] = resumed(name, program, directory, client, work)
            if "first_error" in run:
                say(f"{name}: {run['first_error']}")
            wanted = [("all events, no longer than etcd", meets_target(runs, clients))] if name == "metastore" else []
            labels = f"{clients:,}", f"{values:,} values of {value_bytes:,} B", name
            figures = (report.number(run[figure]) for figure in ("seconds", "complete", "resets", "peak_mib"))
            report.row(*labels, *figures, run["state"], report.verdict(wanted))
