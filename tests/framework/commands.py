"""Runs a command to its end."""

import subprocess
from collections.abc import Mapping


class Failed(RuntimeError):
    """The command has exited with an error. The message contains its output."""

    def __init__(self, message: str, status: int | None = None) -> None:
        super().__init__(message)
        self.status = status


def command(*words: object, stdin: str = "", timeout: float = 300, variables: Mapping[str, str] | None = None) -> str:
    """Returns the standard output. `variables` replaces the environment."""
    line = [str(it) for it in words]
    done = subprocess.run(line, input=stdin, capture_output=True, text=True, timeout=timeout, env=variables)
    if done.returncode:
        reason = done.stderr.strip() or done.stdout.strip() or done.returncode
        raise Failed(f"{' '.join(line)[:200]}: {reason}", done.returncode)
    return done.stdout
