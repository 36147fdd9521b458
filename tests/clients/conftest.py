import os
import signal

import pytest

from clients import processes


@pytest.fixture(autouse=True)
def no_child_remains():
    """A timeout or Ctrl-C can interrupt the start of a server before the test has recorded its process."""
    earlier = processes.having(processes.PARENT, os.getpid())
    yield
    processes.send(signal.SIGKILL, [it for it in processes.having(processes.PARENT, os.getpid()) if it not in earlier])
