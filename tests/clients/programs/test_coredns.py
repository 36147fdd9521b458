"""CoreDNS 1.8.4. It has Go's client 3.5.0, which sends its list of endpoints as `:authority`."""

import json
import socket
import struct

import pytest
from framework.ports import free_port

from clients.programs.harness import Store, eventually, ok


def resolve(port: int, name: str) -> str | None:
    """The address in the only answer, if there is one."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(2)
        udp.connect(("127.0.0.1", port))
        udp.send(query)
        response = udp.recv(512)
    return socket.inet_ntoa(response[-4:]) if struct.unpack_from("!4H", response)[3] == 1 else None


@pytest.mark.timeout(600, func_only=True)
def test_coredns(sandbox):
    store, port = Store(sandbox, 3), free_port()
    corefile = f"""zone.test:{port} {{
        bind 127.0.0.1
        errors
        etcd {{
            path /skydns
            endpoint {" ".join(store.urls)}
        }}
    }}"""
    sandbox.start("coredns", "coredns", "-conf", sandbox.write("Corefile", corefile))

    def serves(address: str, what: str) -> None:
        store.put("/skydns/test/zone/a", json.dumps({"host": address}))
        eventually(what, lambda: resolve(port, "a.zone.test") == address)
        ok(what)

    serves("127.0.0.9", "a record resolves")
    store.kill_leader()
    serves("127.0.0.10", "a changed record resolves after the raft leader is killed")
