"""What the tests share: processes that end with the test, members of the store, and waiting."""

import base64
import contextlib
import json
import os
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from framework.ports import free_port

# Only a hang reaches it.
DEADLINE_S = 90


def eventually[T](what: str, condition: Callable[[], T]) -> T:
    """Returns the first true result. A server that does not answer yet counts as false."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if result := condition():
                return result
        time.sleep(0.1)
    raise AssertionError(f"not within {DEADLINE_S} s: {what}")


def ok(what: str) -> None:
    print(f"ok {what}", flush=True)


def http(url: str, body: Any = None, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """The status and the body of a GET, or of a POST of `body` as JSON."""
    data = None if body is None else json.dumps(body).encode()
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, headers or {}), timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


class Sandbox:
    """A temporary directory, and the processes that run in it."""

    def __init__(self, binary: str, root: Path) -> None:
        self.binary, self.root = binary, root
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def write(self, name: str, text: str) -> Path:
        path = self.root / name
        path.write_text(text)
        return path

    def start(self, name: str, *command: str | Path) -> None:
        """No variable of the caller but PATH reaches the program: it could name another server."""
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.root), "PYTHONDONTWRITEBYTECODE": "1"}
        with (self.root / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(
                command, env=environment, cwd=self.root, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def log(self, name: str) -> str:
        return (self.root / f"{name}.log").read_text(errors="replace")


class Store:
    """Members of core or of etcd. Both get the same flags, and keep their default timeouts."""

    def __init__(self, sandbox: Sandbox, size: int, flags: Sequence[str] = (), more_urls: Sequence[str] = ()) -> None:
        """The first member also listens on `more_urls`."""
        self.sandbox = sandbox
        self.members = {f"member{number}": free_address() for number in range(size)}
        self.addresses = list(self.members.values())
        self.urls = [f"http://{address}" for address in self.addresses]
        peers = {name: f"http://{free_address()}" for name in self.members}
        for name, url in zip(self.members, self.urls, strict=True):
            sandbox.start(
                name,
                sandbox.binary,
                f"--name={name}",
                f"--listen-client-urls={','.join([url, *more_urls]) if url == self.urls[0] else url}",
                f"--advertise-client-urls={url}",
                f"--listen-peer-urls={peers[name]}",
                f"--initial-advertise-peer-urls={peers[name]}",
                f"--initial-cluster={','.join(f'{peer}={at}' for peer, at in peers.items())}",
                *flags,
            )
        eventually("all members are ready", self._is_ready)

    def _is_ready(self) -> bool:
        for name in self.members:
            assert self.sandbox.processes[name].poll() is None, f"{name} has ended"
        return all(http(f"http://{address}/readyz")[0] == 200 for address in self.members.values())

    def _leader(self) -> str | None:
        metrics = {name: http(f"http://{address}/metrics")[1] for name, address in self.members.items()}
        return next((name for name, text in metrics.items() if "\netcd_server_is_leader 1\n" in text), None)

    def kill_leader(self) -> None:
        leader = eventually("a member leads", self._leader)
        assert leader
        self.sandbox.kill(leader)
        del self.members[leader]

    def put(self, key: str, value: str) -> None:
        """Tries again while there is no leader."""
        body = {name: base64.b64encode(text.encode()).decode() for name, text in [("key", key), ("value", value)]}
        address = next(iter(self.members.values()))
        eventually(f"{key} is put", lambda: http(f"http://{address}/v3/kv/put", body)[0] == 200)
