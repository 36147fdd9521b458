"""Runs a client, and finds the processes that a program has started."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from framework.machine import Unavailable
from framework.tools import NO_TOOLCHAIN

STOP_SECONDS = 10
# The positions in /proc/PID/stat, after the name of the program.
PARENT, SESSION = 1, 3


def having(field: int, value: int) -> list[int]:
    """The processes whose PARENT or SESSION is `value`."""
    found = []
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if int(file.read_bytes().rpartition(b")")[2].split()[field]) == value:
                found.append(int(file.parent.name))
    return found


def send(number: signal.Signals, pids: list[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def run_client(*words: object) -> None:
    """The client prints into the output of the test. Nothing that it starts outlives it, also after a timeout."""
    line = [str(it) for it in words]
    # A process group would miss the commands that the scripts run under `timeout`.
    client = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=1, stderr=1, start_new_session=True)
    try:
        status = client.wait()
    finally:
        send(signal.SIGTERM, having(SESSION, client.pid))
        with contextlib.suppress(subprocess.TimeoutExpired):
            client.wait(STOP_SECONDS)
        send(signal.SIGKILL, having(SESSION, client.pid))
        client.wait()
    if status == NO_TOOLCHAIN:
        raise Unavailable(f"the toolchain of {line[0]} is missing")
    assert status == 0, f"`{' '.join(line)}` exits with {status}"
