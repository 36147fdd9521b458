"""Loads helm/tools/values_yaml.py, which is outside the folders that the tests can import."""

import importlib.util

from framework.machine import ROOT

_spec = importlib.util.spec_from_file_location("values_yaml", ROOT / "helm/tools/values_yaml.py")
_tool = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(_tool)

CHART = _tool.CHART
Value = _tool.Value
defaults_text = _tool.defaults_text
read = _tool.read
readme = _tool.readme
schema_text = _tool.schema_text
