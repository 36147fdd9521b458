"""HTTP/1.1 and websocket on a plain socket. Libraries hide chunks and frames, and mend bad requests."""

import base64
import os
import socket
import struct
from collections.abc import Iterator

TEXT, BINARY, CLOSE, PING, PONG = 1, 2, 8, 9, 10


def chunk(data: bytes) -> bytes:
    """An empty one ends the body."""
    return b"%x\r\n%s\r\n" % (len(data), data)


def upgrade_headers() -> dict[str, str]:
    key = base64.b64encode(os.urandom(16)).decode()
    return {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": key}


class Connection:
    """Raises TimeoutError if the server is silent, and EOFError if it closes in the middle of something."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self.reader = connected.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def send(self, data: bytes) -> None:
        try:
            self.socket.sendall(data)
        except BrokenPipeError, ConnectionResetError:
            # A server may refuse a request before its end. The response can still be read.
            pass

    def send_request(self, line: str, headers: dict[str, str], body: bytes) -> None:
        fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        self.send(f"{line}\r\n{fields}\r\n".encode() + body)

    def head(self) -> tuple[int, dict[str, str]]:
        status = int(self._line().split()[1])
        headers: dict[str, str] = {}
        while line := self._line():
            name, _, value = line.partition(":")
            name, value = name.lower(), value.strip()
            headers[name] = f"{headers[name]}, {value}" if name in headers else value
        return status, headers

    def body(self, headers: dict[str, str]) -> Iterator[bytes]:
        """The chunks of the body; a body that is not chunked is one."""
        if headers.get("transfer-encoding") != "chunked":
            length = headers.get("content-length")
            if whole := self._exactly(int(length)) if length else self.reader.read():
                yield whole
            return
        while length := int(self._line(), 16):
            yield self._exactly(length + 2)[:-2]
        while self._line():
            pass

    def send_frame(self, opcode: int, payload: bytes) -> None:
        mask, length = os.urandom(4), len(payload)
        size = struct.pack("!B", 0x80 | length) if length < 126 else struct.pack("!BH", 0x80 | 126, length)
        masked = bytes(byte ^ mask[index % 4] for index, byte in enumerate(payload))
        self.send(bytes([0x80 | opcode]) + size + mask + masked)

    def message(self) -> tuple[int, bytes]:
        """The opcode and the payload of the next websocket message."""
        opcode, payload = 0, b""
        while True:
            first, length = self._exactly(2)
            if length >= 126:
                length = int.from_bytes(self._exactly(2 if length == 126 else 8))
            opcode, payload = opcode or first & 0x0F, payload + self._exactly(length)
            if first & 0x80:
                return opcode, payload

    def _line(self) -> str:
        line = self.reader.readline()
        if not line.endswith(b"\r\n"):
            raise EOFError
        return line[:-2].decode("latin-1")

    def _exactly(self, length: int) -> bytes:
        data = self.reader.read(length)
        if len(data) < length:
            raise EOFError
        return data
