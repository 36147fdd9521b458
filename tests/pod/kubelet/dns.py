"""The cluster's DNS: A records for the names in `zone`, NXDOMAIN for all others. It caches and forwards nothing."""

import socket
import socketserver
import struct
import threading

HEADER_BYTES = 12
TYPE_A = 1
# A response, authoritative, recursion desired and available.
FLAGS = 0x8580
NXDOMAIN = 3
# A compressed name: that of the question.
QUESTION_NAME = 0xC000 | HEADER_BYTES
TTL_SECONDS = 5


class Dns(socketserver.UDPServer):
    def __init__(self, address: str) -> None:
        super().__init__((address, 53), Query)
        self.zone: dict[str, list[str]] = {}
        threading.Thread(target=self.serve_forever, daemon=True, name="dns").start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Query(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        query, channel = self.request
        channel.sendto(response(query, self.server.zone), self.client_address)


def response(query: bytes, zone: dict[str, list[str]]) -> bytes:
    labels, at = [], HEADER_BYTES
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode().lower())
        at += 1 + length
    (kind,) = struct.unpack_from("!H", query, at + 1)
    addresses = zone.get(".".join(labels), [])
    record = struct.pack("!HHHIH", QUESTION_NAME, TYPE_A, 1, TTL_SECONDS, 4)
    records = [record + socket.inet_aton(it) for it in addresses if kind == TYPE_A]
    header = query[:2] + struct.pack("!5H", FLAGS if addresses else FLAGS | NXDOMAIN, 1, len(records), 0, 0)
    return header + query[HEADER_BYTES : at + 5] + b"".join(records)
