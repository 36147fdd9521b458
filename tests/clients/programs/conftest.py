import os
import tempfile
from pathlib import Path

import pytest
from framework.tools import installed_by

from clients.programs.harness import Sandbox


@pytest.fixture
def sandbox(request, core_binary, monkeypatch):
    """Installs the program after which the test is named, and puts it into PATH. A failure prints the ends of all logs.

    If the program has Python packages, `python` is the interpreter that can import them.
    """
    tools = installed_by("tests/clients/programs/tools", request.node.name.removeprefix("test_"))
    monkeypatch.setenv("PATH", f"{tools}/venv/bin:{tools}/conda/bin", prepend=os.pathsep)
    monkeypatch.setenv("CLASSPATH", f"{tools}/jars/*")
    # The tests talk only to loopback, so no proxy of the environment applies.
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setenv("no_grpc_proxy", "*")
    # tmp_path can be too long for a Unix socket.
    with tempfile.TemporaryDirectory(prefix="metastore-programs.", ignore_cleanup_errors=True) as root:
        sandbox = Sandbox(str(core_binary), Path(root))
        yield sandbox
        for name in sandbox.processes:
            print(f"-- the log of {name} ends:", *sandbox.log(name).splitlines()[-15:], sep="\n")
        for name in reversed(sandbox.processes):
            sandbox.kill(name)
