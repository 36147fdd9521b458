"""A client that writes all the time, and remembers which writes were acknowledged.

Like a client behind a Service: it connects only while the pod is an endpoint, and keeps a connection that works. One
write after the other, each with a value of its own. A write without an answer may be there later or not;
one with an answer must be.
"""

import base64
import json
import os
import subprocess
import threading
import time

import grpc

PAUSE = 0.01
DEADLINE = 1.0
# A client without an answer tries a new connection soon; by default it waits up to a minute.
OPTIONS = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 200), ("grpc.use_local_subchannel_pool", 1)]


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


def fill_with_leases(address: str, size: int, leases: range, ttl: int, has_room) -> int:
    """Puts keys with random values of this size, each with one of the leases, while `has_room`. Renews the leases until then. Returns the
    number of keys."""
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
    answers = channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(iter([number_field(1, lease) for lease in leases]), timeout=60)
    for _ in zip(leases, answers):
        pass


class Writer(threading.Thread):
    """`pod` is called for each connection, because an update replaces the pod."""

    def __init__(self, pod, prefix: str):
        super().__init__(daemon=True, name=f"writer {prefix}")
        self.pod, self.prefix = pod, prefix
        self.acknowledged: list[tuple[float, str]] = []
        self.refusals: dict[str, int] = {}
        self.attempts = 0
        self.is_done = False

    def run(self) -> None:
        while not self.is_done:
            pod = self.pod()
            if pod is None or not pod.is_endpoint:
                self.refusals["no endpoint"] = self.refusals.get("no endpoint", 0) + 1
                time.sleep(PAUSE)
                continue
            with grpc.insecure_channel(f"{pod.address}:2379", options=OPTIONS) as channel:
                self.write(channel.unary_unary("/etcdserverpb.KV/Put"))

    def write(self, put) -> None:
        """Writes until the connection breaks. A refusal by the server does not break it."""
        while not self.is_done:
            self.attempts += 1
            key = f"{self.prefix}{self.attempts:08}"
            try:
                put(field(1, key.encode()) + field(2, value(key).encode()), timeout=DEADLINE)
                self.acknowledged.append((time.monotonic(), key))
            except grpc.RpcError as error:
                said = f"{error.code().name}: {error.details()}"
                kind = said if error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED else error.code().name
                self.refusals[kind] = self.refusals.get(kind, 0) + 1
                if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED):
                    time.sleep(PAUSE)
                    return
            time.sleep(PAUSE)

    def end(self) -> None:
        self.is_done = True
        self.join(10)

    def longest_gap(self, since: float = 0, until: float | None = None) -> float:
        """The longest time in seconds without an acknowledged write, up to `until` or now."""
        until = until or time.monotonic()
        times = [since, *[at for at, _ in list(self.acknowledged) if since <= at <= until], until]
        times = times if since else times[1:]
        return max((after - before for before, after in zip(times, times[1:])), default=0.0)

    def first_after(self, at: float) -> float | None:
        return next((it for it, _ in list(self.acknowledged) if it > at), None)

    def lost(self, address: str) -> list[str]:
        """The acknowledged writes that etcdctl does not find."""
        found = etcdctl(address, "get", "--prefix", self.prefix, "--write-out", "json")
        rows = json.loads(found).get("kvs") or []
        there = {base64.b64decode(it["key"]).decode(): base64.b64decode(it["value"]).decode() for it in rows}
        return [key for _, key in self.acknowledged if there.get(key) != value(key)]


def value(key: str) -> str:
    return f"value of {key}"


def etcdctl(address: str, *words: str, timeout: float = 30, variables: dict[str, str] | None = None) -> str:
    """Of tests/tools, from outside of the pod. An error is its message."""
    program = os.path.join(os.environ["METASTORE_ETCDCTL_DIR"], "etcdctl")
    environment = {"PATH": "/usr/bin:/bin", "ETCDCTL_ENDPOINTS": f"http://{address}:2379", **(variables or {})}
    done = subprocess.run([program, *words], capture_output=True, text=True, timeout=timeout, env=environment)
    if done.returncode:
        raise RuntimeError(f"etcdctl {words[0]}: {done.stderr.strip().splitlines()[-1] if done.stderr else done.returncode}")
    return done.stdout
