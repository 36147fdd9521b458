"""The part of test_etcd3gw that requires the packages of requirements/etcd3gw.txt."""

import queue
import sys
import threading

import etcd3gw
from etcd3gw.client import Etcd3Client
from tooz import coordination

from clients.programs.harness import DEADLINE_S, eventually, ok


def keys(client: Etcd3Client) -> None:
    assert client.create("k/a", "1") and not client.create("k/a", "2")
    assert client.replace("k/a", "1", "3") and not client.replace("k/a", "1", "4")
    client.put("k/b", "5")
    assert [value for value, _ in client.get_prefix("k/", sort_order="descend", sort_target="key")] == [b"5", b"3"]
    assert client.delete("k/a") and not client.delete("k/a")
    assert client.get("k/a") == []
    assert client.status()["version"] and [member["name"] for member in client.members()] == ["member0"]
    ok("create, replace, list, delete, status and members")


def leases(client: Etcd3Client) -> None:
    lease = client.lease(ttl=600)
    client.put("leased", "1", lease=lease)
    assert lease.refresh() == 600 and 0 < lease.ttl() <= 600 and lease.keys() == [b"leased"]
    lease.revoke()
    assert lease.refresh() == -1 and client.get("leased") == []
    ok("a lease is refreshed and revoked")


def watch(client: Etcd3Client) -> None:
    """The client parses each chunk of HTTP as one message."""
    client.put("w/first", "0")
    revision = int(client.get("w/first", metadata=True)[0][1]["mod_revision"])
    events, cancel = client.watch_prefix("w/", start_revision=revision + 1)
    received: queue.Queue[bytes] = queue.Queue()

    def receive() -> None:
        for event in events:
            received.put(event["kv"]["value"])

    threading.Thread(target=receive, daemon=True).start()
    values = [str(number) for number in range(200)] + [str(number) * 100_000 for number in range(5)]
    for value in values:
        client.put("w/key", value)
    assert [received.get(timeout=DEADLINE_S).decode() for _ in values] == values
    cancel()
    ok("a watch gets 200 small events and 5 of 100 kB, in order")


def tooz(address: str) -> None:
    first, second = (
        coordination.get_coordinator(f"etcd3+http://{address}?timeout={DEADLINE_S}", name) for name in (b"1", b"2")
    )
    first.start(start_heart=True)
    second.start(start_heart=True)
    first.create_group(b"group").get()
    first.join_group(b"group").get()
    second.join_group(b"group").get()
    assert first.get_members(b"group").get() == {b"1", b"2"}
    second.leave_group(b"group").get()
    assert first.get_members(b"group").get() == {b"1"}

    held, wanted = first.get_lock(b"lock"), second.get_lock(b"lock")
    assert held.acquire(blocking=False) and not wanted.acquire(blocking=False)
    assert held.release()
    eventually("the lock passes on", lambda: wanted.acquire(blocking=False))
    first.stop()
    second.stop()
    ok("tooz: a group, and a lock")


def main(address: str) -> None:
    host, port = address.split(":")
    client = etcd3gw.client(host, int(port), timeout=DEADLINE_S)
    keys(client)
    leases(client)
    watch(client)
    tooz(address)


if __name__ == "__main__":
    main(*sys.argv[1:])
