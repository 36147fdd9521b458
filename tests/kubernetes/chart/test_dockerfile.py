"""The Dockerfile of the chart's images."""

from framework.commands import command
from framework.machine import ROOT


def test_hadolint_accepts_the_dockerfile():
    command("hadolint", ROOT / "Dockerfile")
