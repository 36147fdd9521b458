"""Java's jetcd, which takes locks and runs elections through the services Lock and Election."""

import subprocess
from pathlib import Path

import pytest

from clients.programs.harness import Store


@pytest.mark.timeout(600, func_only=True)
def test_jetcd(sandbox):
    source = Path(__file__).parent / "jetcd" / "Check.java"
    subprocess.run(["java", "-XX:TieredStopAtLevel=1", source, *Store(sandbox, 3).urls], check=True)
