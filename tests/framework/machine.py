"""What the scripts know about the machine that runs them."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_CACHES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
CACHE = Path(os.environ.get("METASTORE_CACHE") or _CACHES / "metastore").resolve()


class Unavailable(Exception):
    """This machine cannot run the test. The message says why."""
