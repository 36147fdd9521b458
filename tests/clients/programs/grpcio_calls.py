"""The part of test_grpcio that requires the packages of requirements/grpcio.txt."""

import sys
from pathlib import Path

import grpc

from clients.programs.harness import DEADLINE_S, ok

AUTHORITIES = ["#initially=[http://a:2379;http://b:2379]", "a:1;b:2", "/run/e.sock", "run%2Fe.sock", "svc/name", "::1"]


def field(number: int, value: bytes) -> bytes:
    """A field of bytes in protobuf's encoding."""
    length, rest = bytearray(), len(value)
    while rest >= 0x80:
        length.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([number << 3 | 2, *length, rest]) + value


def put_and_get(channel: grpc.Channel, what: str) -> None:
    """Later calls take their headers from HPACK's table, or need several frames for headers and for data."""
    put, get = (channel.unary_unary(f"/etcdserverpb.KV/{method}") for method in ("Put", "Range"))
    with channel:
        for number, (value_bytes, metadata_bytes) in enumerate(
            [(1, 1), (1, 1), (1_000_000, 3000), (1, 40_000), (1, 1)]
        ):
            value = f"{what} {number}".encode() + b"v" * value_bytes
            options = {"metadata": [("note", "n" * metadata_bytes)], "timeout": DEADLINE_S, "wait_for_ready": True}
            put(field(1, b"key") + field(2, value), **options)
            assert field(5, value) in get(field(1, b"key"), **options), what
    ok(what)


def main(socket: str, secure: str, certificate: str, *addresses: str) -> None:
    three = f"ipv4:///{','.join(addresses)}"
    put_and_get(grpc.insecure_channel(three, [("grpc.lb_policy_name", "round_robin")]), "three addresses")
    put_and_get(grpc.insecure_channel(socket), "a Unix socket")
    for authority in AUTHORITIES:
        channel = grpc.insecure_channel(addresses[0], [("grpc.default_authority", authority)])
        put_and_get(channel, f"the authority {authority}")

    trust = grpc.ssl_channel_credentials(Path(certificate).read_bytes())
    # The client compares only the host of its authority with the certificate.
    options = [("grpc.default_authority", "127.0.0.1:1/path")]
    put_and_get(grpc.secure_channel(secure, trust, options), "an authority with a path, over TLS")


if __name__ == "__main__":
    main(*sys.argv[1:])
