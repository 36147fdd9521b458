"""Does what the README tells a newcomer: starts one member, and then three, writes with etcdctl, and stops them with Ctrl-C.

It uses free ports, and data of its own. `make run` compiles the programs, unless PROGRAMS names their directory.
"""

import os
import re
import signal
import subprocess
import tempfile
import urllib.request

import pytest

from framework.machine import ROOT
from framework.ports import free_port
from framework.waiting import until

# The first build of all takes ten minutes.
READY_S = 1200
STOP_S = 30

pytestmark = [pytest.mark.gate, pytest.mark.timeout(READY_S, func_only=True)]


def test_one_member(etcd_tools):
    client, sidecar = free_port(), free_port()
    alone = {"METASTORE_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{client}", "METASTORE_SIDECAR_LISTEN": f"127.0.0.1:{sidecar}"}
    try_out("one member", alone, [], r"etcdctl --endpoints=(\S+) put", etcd_tools)


def test_three_members(etcd_tools):
    # Each member has three ports, ten after those of the one before.
    try_out("three members", {}, ["MEMBERS=3", f"FIRST_PORT={free_port()}"], r"ETCDCTL_ENDPOINTS=(\S+)", etcd_tools)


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
            env=inherited | environment | {"METASTORE_DATA_DIR": data, "METASTORE_USAGE_INTERVAL": "1s"},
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
    found = None
    for line in run.stdout:
        print(line, end="")
        found = found or re.search(endpoints, line)
        if found and line.startswith("Ctrl-C"):
            break
    assert found, f"make run with {what} says no endpoints"
    etcdctl = [f"{tools}/etcdctl", f"--endpoints={found[1]}"]
    for command, answer in [(["put", "greeting", "hello"], "OK\n"), (["get", "greeting"], "greeting\nhello\n")]:
        assert subprocess.check_output([*etcdctl, *command], text=True) == answer, (what, command)
    subprocess.check_output([*etcdctl, "put", "/shop/order", "1"])
    until(lambda: b'prefix="/shop/"' in metrics(found[1]), "the metrics name the prefix")
    health = subprocess.check_output([*etcdctl, "endpoint", "health"], text=True, stderr=subprocess.STDOUT)
    interrupt(run)
    rest, _ = run.communicate(timeout=STOP_S)
    assert "make run: stopped" in rest, f"after Ctrl-C, with {what}:\n{rest}"
    print(f"make run with {what}: {health.count('is healthy')} healthy, a value came back, and Ctrl-C stopped it")


def metrics(endpoints):
    with urllib.request.urlopen(f"http://{endpoints.split(',')[0]}/metrics", timeout=5) as response:
        return response.read()


def interrupt(run):
    """As Ctrl-C does, to all that the terminal runs."""
    os.killpg(run.pid, signal.SIGINT)
