"""Fills a store quickly, with gRPC messages that are encoded by hand."""

import os
import time
from collections.abc import Callable

import grpc


def field(number: int, text: bytes) -> bytes:
    """A protobuf field of bytes."""
    return bytes([number << 3 | 2]) + varint(len(text)) + text


def number_field(number: int, content: int) -> bytes:
    """A protobuf field of an integer."""
    return bytes([number << 3]) + varint(content)


def varint(number: int) -> bytes:
    found = bytearray()
    while number > 127:
        found.append(number & 127 | 128)
        number >>= 7
    return bytes([*found, number])


def fill(address: str, keys: int, size: int) -> float:
    """Puts keys with values of this size, a hundred in each transaction, and returns the seconds that it took."""
    begun, at_once = time.monotonic(), 16
    with grpc.insecure_channel(f"{address}:2379") as channel:
        txn = channel.unary_unary("/etcdserverpb.KV/Txn")
        under_way: list[grpc.Future] = []
        for first in range(0, keys, 100):
            if len(under_way) == at_once:
                under_way.pop(0).result()
            puts = (put_operation(f"fill/{number:010}", b"x" * size) for number in range(first, min(first + 100, keys)))
            under_way.append(txn.future(b"".join(puts), timeout=60))
        for answer in under_way:
            answer.result()
    return time.monotonic() - begun


def put_operation(key: str, value: bytes, lease: int = 0) -> bytes:
    """Of the transaction's `success`: a RequestOp with a PutRequest."""
    return field(2, field(2, field(1, key.encode()) + field(2, value) + number_field(3, lease)))


def fill_with_leases(address: str, size: int, leases: range, ttl: int, has_room: Callable[[], bool]) -> int:
    """Puts random values with the leases, which it renews, while `has_room`. Returns the number of keys."""
    together, at_once, keys, renewed = max(1, min(100, (1 << 20) // size)), 8, 0, time.monotonic()
    with grpc.insecure_channel(f"{address}:2379") as channel:
        txn, grant = (channel.unary_unary(f"/etcdserverpb.{it}") for it in ("KV/Txn", "Lease/LeaseGrant"))
        for lease in leases:
            grant(number_field(1, ttl) + number_field(2, lease), timeout=10)
        under_way: list[grpc.Future] = []
        while has_room():
            if time.monotonic() - renewed > ttl / 5:
                renew(channel, leases)
                renewed = time.monotonic()
            if len(under_way) == at_once:
                under_way.pop(0).result()
            numbers = range(keys, keys + together)
            puts = (put_operation(f"leased/{it:010}", os.urandom(size), leases[it % len(leases)]) for it in numbers)
            under_way.append(txn.future(b"".join(puts), timeout=60))
            keys += together
        for answer in under_way:
            answer.result()
        renew(channel, leases)
    return keys


def renew(channel: grpc.Channel, leases: range) -> None:
    """Sends a keep-alive for each lease, and waits for the answers."""
    answers = channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(
        iter([number_field(1, lease) for lease in leases]), timeout=60
    )
    for _ in zip(leases, answers, strict=False):
        pass
