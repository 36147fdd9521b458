"""Waits for a condition."""

import http.client
import subprocess
import time
from collections.abc import Callable

# Only a hang reaches it, also on a busy machine.
DEADLINE_SECONDS = 240
NOT_YET = (AssertionError, OSError, RuntimeError, http.client.HTTPException, subprocess.TimeoutExpired)


def until[T](holds: Callable[[], T | None], what: str, seconds: float = DEADLINE_SECONDS) -> T:
    """Returns the first true result of `holds`. A failed assertion, request or command counts as a false result."""
    deadline = time.monotonic() + seconds
    while True:
        begun, reason = time.monotonic(), ""
        try:
            if found := holds():
                return found
        except NOT_YET as error:
            reason = f": {error}"
        now = time.monotonic()
        assert now < deadline, f"waited {seconds} s until {what}{reason}"
        # An expensive condition is checked less often.
        time.sleep(min(0.1 + 2 * (now - begun), 1))


def throughout(seconds: float, holds: Callable[[], object], what: str) -> None:
    begun = time.monotonic()
    while (passed := time.monotonic() - begun) < seconds:
        assert holds(), f"after {passed:.0f} s it is no longer true that {what}"
        time.sleep(0.2)
