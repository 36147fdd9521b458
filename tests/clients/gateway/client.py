"""A client of one server that writes down what it sees. Scenarios use it, and assert nothing themselves."""

import base64
import contextlib
import json
import socket
import ssl
import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from typing import Any

from clients.gateway import normalise, wire

ANSWER_S = 20.0
# Where etcd is known to differ, it often does not answer at all.
ETCD_DIFFERS_ANSWER_S = 0.2
LABEL_CHARACTERS = 150

Body = dict[str, Any] | str | bytes
Headers = dict[str, str]


@dataclass
class Seen:
    request: str
    response: str
    # For a known difference: the words of the reference that name it, and a pattern for core's response.
    documented: str = ""
    expected: str = ""


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def encoded(body: Body) -> bytes:
    text = json.dumps(body, separators=(",", ":")) if isinstance(body, dict) else body
    return text.encode() if isinstance(text, str) else text


class Client:
    def __init__(self, server: Any) -> None:
        self.server = server
        self.is_etcd = server.label == "etcd"
        self.address = server.endpoint.partition("://")[2]
        self.tls = ssl.create_default_context(cafile=server.certificate) if server.certificate else None
        self.seen: list[Seen] = []
        self.is_differing = False

    def post(self, route: str, body: Body = "", headers: Headers | None = None, varying: Collection[str] = ()) -> Any:
        """A unary call; returns its JSON. `varying` names headers and fields that may differ: see `normalise`."""
        return self.request("POST", f"/v3/{route}", body, headers, varying)

    def refused(self, route: str, body: Body) -> None:
        """A body that cannot be decoded. The text of the error is that of the JSON library."""
        self.post(route, body, varying={"message"})

    def request(
        self, method: str, path: str, body: Body = "", headers: Headers | None = None, varying: Collection[str] = ()
    ) -> Any:
        with self.begin(method, path, body, headers, varying) as call:
            return call.whole()

    def stream(self, route: str, body: Body, headers: Headers | None = None, varying: Collection[str] = ()) -> Call:
        return self.begin("POST", f"/v3/{route}", body, headers, varying)

    def websocket(self, route: str, headers: Headers | None = None) -> Call:
        call = self.begin("GET", f"/v3/{route}", "", wire.upgrade_headers() | (headers or {}))
        call.label = f"websocket /v3/{route} {' '.join(headers or ())}"
        call.head()
        return call

    def begin(
        self,
        method: str,
        path: str,
        body: Body = "",
        headers: Headers | None = None,
        varying: Collection[str] = (),
        version: str = "1.1",
    ) -> Call:
        """Sends a request, and does not wait for its response."""
        data, given = encoded(body), headers or {}
        length = {"Content-Length": str(len(data))} if method != "GET" and "Transfer-Encoding" not in given else {}
        connection = self.connect()
        connection.send_request(f"{method} {path} HTTP/{version}", {"Host": self.address} | length | given, data)
        label = f"{method} {path} {given or ''} {data[:LABEL_CHARACTERS].decode(errors='replace')}"
        return Call(self, connection, label, varying, has_body=method != "HEAD")

    def connect(self) -> wire.Connection:
        host, _, port = self.address.partition(":")
        connected = socket.create_connection((host, int(port)), ANSWER_S)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return wire.Connection(self.tls.wrap_socket(connected, server_hostname=host) if self.tls else connected)

    def note(self, request: str, response: str) -> None:
        self.seen.append(Seen(request, response))

    def until(self, route: str, body: Body, holds: Callable[[Any], bool], varying: Collection[str] = ()) -> Any:
        """Repeats a call until its response is right. Only the last one is written down."""
        deadline = time.monotonic() + ANSWER_S
        while not holds(response := self.post(route, body, varying=varying)) and time.monotonic() < deadline:
            self.seen.pop()
            time.sleep(0.01)
        return response

    @contextlib.contextmanager
    def differing(self, documented: str, expected: str) -> Iterator[None]:
        """The calls in this block show a known difference. They must leave both stores alike."""
        first, self.is_differing = len(self.seen), True
        yield
        self.is_differing = False
        responses = "\n".join(seen.response for seen in self.seen[first:])
        self.seen[first:] = [Seen(self.seen[first].request, responses, documented, expected)]


class Call:
    """A request whose response is read piece by piece. Each method writes down one thing."""

    def __init__(
        self, client: Client, connection: wire.Connection, label: str, varying: Collection[str], has_body: bool
    ) -> None:
        self.client, self.connection, self.label = client, connection, label
        self.varying, self.has_body = varying, has_body
        self.chunks: Iterator[bytes] = iter(())
        self.is_broken = False

    def __enter__(self) -> Call:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def whole(self) -> Any:
        """The head and all of the body."""
        return self._observe(lambda: (self._head() + "\n", b"".join(self.chunks)))

    def head(self) -> None:
        self._observe(lambda: (self._head(), None))

    def line(self) -> Any:
        """The next message of a stream, which must be one chunk."""

        def read() -> tuple[str, bytes | None]:
            data = next(self.chunks, None)
            if data is None:
                return "the body ends", None
            if self.client.is_etcd and not data.endswith(b"\n"):
                # etcd sends the newline of a large message as a chunk of its own.
                data += next(self.chunks, b"")
            return "", data

        return self._observe(read)

    def lines(self, count: int) -> None:
        """The head, and this many messages. One more than the stream has shows its end."""
        self.head()
        for _ in range(count):
            self.line()

    def send(self, body: Body, opcode: int = wire.TEXT) -> None:
        self.connection.send_frame(opcode, encoded(body))

    def message(self) -> Any:
        """The next message of a websocket."""

        def read() -> tuple[str, bytes | None]:
            opcode, payload = self.connection.message()
            # etcd closes the socket without a close frame.
            if opcode == wire.CLOSE:
                raise EOFError
            return f"frame {opcode} ", payload

        return self._observe(read)

    def _head(self) -> str:
        status, headers = self.connection.head()
        if self.has_body and status >= 200:
            self.chunks = self.connection.body(headers)
        return normalise.head(status, headers, self.varying)

    def _observe(self, read: Callable[[], tuple[str, bytes | None]]) -> Any:
        client, text, data = self.client, "no answer", None
        self.connection.socket.settimeout(ETCD_DIFFERS_ANSWER_S if client.is_differing and client.is_etcd else ANSWER_S)
        try:
            if not self.is_broken:
                text, data = read()
        except TimeoutError:
            self.is_broken = True
        except EOFError, ConnectionError, ssl.SSLError:
            text = "the connection ends"
        if data is not None:
            text += normalise.body(data, self.varying, keep_old_fields=client.is_differing)
        client.note(self.label, text)
        try:
            return json.loads(data or b"")
        except ValueError:
            return {}
