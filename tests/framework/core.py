"""Starts core for a script.

with Core(program, directory) as core:
    ...  # core.url serves clients
"""

import contextlib
import os
import subprocess
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Self

from framework.ports import free_port
from framework.waiting import until

STOP_SECONDS = 30


class Ended(Exception):
    """Core has exited before it was ready. The message contains the end of its log."""


class Core:
    """One process on a free port of the loopback, with its data and its log in `directory`.

    It inherits no variable but PATH, because the caller's `ETCD_` and `METASTORE_` variables would configure it.
    """

    def __init__(
        self, program: Path, directory: Path, flags: Sequence[str] = (), variables: Mapping[str, str] | None = None
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.url = f"http://127.0.0.1:{free_port()}"
        self.log = directory / "core.log"
        self.words = [str(program), *flags]
        self.variables = {
            "PATH": os.environ["PATH"],
            "METASTORE_DATA_DIR": str(directory / "data"),
            "METASTORE_LISTEN_CLIENT_URLS": self.url,
            **(variables or {}),
        }
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Returns at once, so that the members of a cluster can start together. The data of an earlier run stays."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.words, env=self.variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def wait_until_ready(self) -> None:
        until(self._is_ready, f"core is ready at {self.url}")

    def _is_ready(self) -> bool:
        if not self.process or self.process.poll() is not None:
            raise Ended(self.log.read_text(errors="replace")[-3000:])
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(f"{self.url}/readyz", timeout=5):
            return True

    def stop(self) -> None:
        """Sends SIGTERM, and SIGKILL if core has not exited after 30 seconds."""
        if not self.process:
            return
        self.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(STOP_SECONDS)
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Self:
        self.start()
        try:
            self.wait_until_ready()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
