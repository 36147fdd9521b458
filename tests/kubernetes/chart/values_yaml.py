"""Makes helm/tools/values_yaml.py importable for the tests and the scenarios."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "helm"))

from tools.values_yaml import CHART, Value, defaults_text, read, readme, schema_text

__all__ = ["CHART", "Value", "defaults_text", "read", "readme", "schema_text"]
