#!/usr/bin/env python3
"""Does what the README tells a newcomer: starts one member, and then three, writes with etcdctl, and stops them with Ctrl-C.

  tests/repository/first_run.py     on free ports, with data of its own
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/clients/etcdctl"))
from servers import free_port  # noqa: E402

# The first build of all takes ten minutes.
READY_S = 1200
STOP_S = 30


def main():
    tools = subprocess.check_output([ROOT / "tests/tools/build"], text=True).strip()
    client, sidecar = free_port(), free_port()
    alone = {"METASTORE_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{client}", "METASTORE_SIDECAR_LISTEN": f"127.0.0.1:{sidecar}"}
    try_out("one member", alone, [], r"etcdctl --endpoints=(\S+) put", tools)
    # Each member has three ports, ten after those of the one before.
    try_out("three members", {}, ["MEMBERS=3", f"FIRST_PORT={free_port()}"], r"ETCDCTL_ENDPOINTS=(\S+)", tools)


def try_out(what, environment, arguments, endpoints, tools):
    """Waits until `make run` says how to reach the store, and does it."""
    with tempfile.TemporaryDirectory(prefix="first-run-") as data:
        # Of our variables only the one of the build, which would begin anew without it.
        inherited = {
            name: value
            for name, value in os.environ.items()
            if name == "METASTORE_CACHE" or not name.startswith(("METASTORE_", "ETCD"))
        }
        run = subprocess.Popen(
            ["make", "run", *arguments],
            cwd=ROOT,
            env=inherited | environment | {"METASTORE_DATA_DIR": data},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
            # A shell starts jobs in the background with Ctrl-C switched off.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        )
        try:
            use(run, what, endpoints, tools)
        finally:
            if run.poll() is None:
                # Both scripts then stop the programs that they have started.
                os.killpg(run.pid, signal.SIGTERM)
                run.wait(STOP_S)


def use(run, what, endpoints, tools):
    overdue = threading.Timer(READY_S, interrupt, [run])
    overdue.start()
    output, found = "", None
    for line in run.stdout:
        output += line
        found = found or re.search(endpoints, line)
        if found and line.startswith("Ctrl-C"):
            break
    overdue.cancel()
    assert found, f"make run with {what} says no endpoints:\n{output}"
    etcdctl = [f"{tools}/etcdctl", f"--endpoints={found[1]}"]
    for command, answer in [(["put", "greeting", "hello"], "OK\n"), (["get", "greeting"], "greeting\nhello\n")]:
        assert subprocess.check_output([*etcdctl, *command], text=True) == answer, (what, command)
    health = subprocess.check_output([*etcdctl, "endpoint", "health"], text=True, stderr=subprocess.STDOUT)
    interrupt(run)
    rest, _ = run.communicate(timeout=STOP_S)
    assert "make run: stopped" in rest, f"after Ctrl-C, with {what}:\n{rest}"
    print(f"make run with {what}: {health.count('is healthy')} healthy, a value came back, and Ctrl-C stopped it")


def interrupt(run):
    """As Ctrl-C does, to all that the terminal runs."""
    os.killpg(run.pid, signal.SIGINT)



if __name__ == "__main__":
    main()
