"""Runs the Node.js programs that check the page and the dashboard."""

import shutil
import subprocess

from framework.commands import command
from framework.machine import Unavailable

TIMED_OUT = 124


def require_node() -> None:
    if not shutil.which("node") or int(command("node", "--print", "parseInt(process.versions.node)")) < 26:
        raise Unavailable("the test requires Node.js 26 or newer")


def run_node(*arguments: object, seconds: int) -> None:
    """timeout(1) passes SIGTERM to all that Node.js has started, and setpriv sends that signal if pytest is killed."""
    words = ["setpriv", "--pdeathsig", "TERM", "timeout", "--kill-after=10", seconds, "node", *arguments]
    with subprocess.Popen([str(it) for it in words], stdin=subprocess.DEVNULL) as process:
        try:
            status = process.wait()
        finally:
            process.terminate()
            process.wait()
    assert status != TIMED_OUT, f"Node.js has not finished within {seconds} seconds"
    assert status == 0, f"Node.js has exited with {status}; its output follows"
