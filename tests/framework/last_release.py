"""The last release, and the directory into which make builds its programs."""

import os
from pathlib import Path

RELEASE = "45409309"
PROGRAMS = Path(os.environ.get("METASTORE_RELEASED_DIR", "/nonexistent"), RELEASE)
