"""gRPC's C core, which sends its target as `:authority`: a list of addresses, or the path of a socket."""

import subprocess

import pytest

from clients.etcdctl.servers import MAKE_CERTIFICATE
from clients.programs.harness import Store, free_address


@pytest.mark.timeout(600, func_only=True)
def test_grpcio(sandbox):
    subprocess.run([MAKE_CERTIFICATE, sandbox.root], check=True)
    socket, secure = f"unix://{sandbox.root}/client.sock", free_address()
    store = Store(sandbox, 3, ["--cert-file=server.crt", "--key-file=server.key"], [socket, f"https://{secure}"])
    arguments = [socket, secure, sandbox.root / "server.crt", *store.addresses]
    subprocess.run(["python", "-m", "clients.programs.grpcio_calls", *arguments], check=True)
