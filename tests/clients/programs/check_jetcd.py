"""Java's jetcd, which takes locks and runs elections through the services Lock and Election."""

import subprocess
from pathlib import Path

from harness import Sandbox, Store, main


def check(sandbox: Sandbox) -> None:
    source = Path(__file__).parent / "jetcd" / "Check.java"
    subprocess.run(["java", "-XX:TieredStopAtLevel=1", source, *Store(sandbox, 3).urls], check=True)


main(check)
