"""Starts installed programs as systemd would, and uses them."""

import base64
import contextlib
import json
import os
import signal
import socket
import subprocess
import time
import tomllib
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

from framework.machine import ROOT
from framework.ports import free_port

NAMES = ("metastore-core", "metastore-sidecar")
PACKED = (*NAMES, "metastore-migrate")
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
SECONDS = 120
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def run(*words: object, environment: dict[str, str] | None = None, directory: Path | None = None) -> str:
    """The output of a command that must succeed. `environment` adds to ours."""
    variables = os.environ | (environment or {})
    done = subprocess.run([str(it) for it in words], env=variables, cwd=directory, capture_output=True, text=True)
    assert done.returncode == 0, f"{words} ends with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def until(is_done: Callable[[], object], what: Callable[[], str]) -> None:
    """Unlike `framework.waiting.until`, it fails at the first error, because a program that is ready must respond."""
    deadline = time.monotonic() + SECONDS
    while not is_done():
        assert time.monotonic() < deadline, what()
        time.sleep(0.1)


class Store:
    """Both programs, with the packaged settings file moved to free ports and to `data`."""

    def __init__(self, work: Path, data: Path, settings: Path = ROOT / "core/packaging/metastore.env") -> None:
        work.mkdir()
        self.work, self.settings = work, work / "settings"
        self.client, self.sidecar = f"http://127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        text = settings.read_text()
        for old, new in [("=/var/lib/metastore\n", f"={data}\n"), ("=127.0.0.1:2381\n", f"={self.sidecar}\n")]:
            assert text.count(old) == 1, f"{settings} lacks {old}"
            text = text.replace(old, new)
        self.settings.write_text(f"{text}METASTORE_LISTEN_CLIENT_URLS={self.client}\n")

    @contextlib.contextmanager
    def running(self, commands: list[list[str]]) -> Iterator[None]:
        """Starts the commands at once. Each must say READY=1, and exit with 0 after SIGTERM."""
        with contextlib.ExitStack() as stack:
            started = [stack.enter_context(self._service(command)) for command in commands]
            for wait_until_ready in started:
                wait_until_ready()
            yield

    @contextlib.contextmanager
    def _service(self, command: list[str]) -> Iterator[Callable[[], None]]:
        name = Path(command[0]).name
        address, log = self.work / f"{name}.notify", self.work / f"{name}.log"
        address.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, log.open("ab") as output:
            manager.bind(str(address))
            manager.setblocking(False)
            variables = {"METASTORE_ENV_FILE": str(self.settings), "NOTIFY_SOCKET": str(address)}
            process = subprocess.Popen(
                command, env=variables, cwd=self.work, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )

            def is_ready() -> bool:
                assert process.poll() is None, f"{name} ends with {process.returncode}:\n{log.read_text()}"
                with contextlib.suppress(BlockingIOError):
                    return "READY=1" in manager.recv(4096).decode().splitlines()
                return False

            try:
                yield lambda: until(is_ready, lambda: f"{name} does not send READY=1:\n{log.read_text()}")
                process.send_signal(signal.SIGTERM)
                assert process.wait(SECONDS) == 0, f"{name} does not stop cleanly:\n{log.read_text()}"
            finally:
                process.kill()
                process.wait()

    def _call(self, path: str, **fields: str) -> dict:
        body = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
        with OPENER.open(f"{self.client}/v3/kv/{path}", json.dumps(body).encode(), SECONDS) as response:
            return json.load(response)

    def put(self, value: str) -> None:
        self._call("put", key="greeting", value=value)

    def get(self) -> str:
        return base64.b64decode(self._call("range", key="greeting")["kvs"][0]["value"]).decode()

    def check_serving(self) -> None:
        """Core's READY=1 means that it serves, so only the sidecar's view of it is waited for."""
        self.put("hello")
        assert self.get() == "hello"
        with OPENER.open(f"{self.client}/health", timeout=SECONDS) as response:
            assert json.load(response)["health"] == "true"

        def is_healthy() -> bool:
            with contextlib.suppress(urllib.error.HTTPError), OPENER.open(f"http://{self.sidecar}/health"):
                return True
            return False

        until(is_healthy, lambda: "the sidecar's /health does not answer 200")
