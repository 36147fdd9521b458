"""Ports for the servers that a test starts."""

import contextlib
import itertools
import random
import socket

# Below the ports that the kernel gives to clients, so that no connection takes one before the server does.
_ports = itertools.count(random.randrange(12_000, 31_000))


def free_port() -> int:
    while True:
        port = next(_ports)
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
