"""The programs of other projects, which the scripts in tests/tools put into the cache."""

import functools
from pathlib import Path

from framework.commands import Failed, command
from framework.machine import ROOT, Unavailable

BUILD_SECONDS = 3600
# The exit status of these scripts if the machine lacks Go, micromamba or the like.
NO_TOOLCHAIN = 3


@functools.cache
def installed_by(script: str, *arguments: str) -> Path:
    """Runs a script of the checkout, and returns the directory that it prints."""
    try:
        return Path(command(ROOT / script, *arguments, timeout=BUILD_SECONDS).strip())
    except Failed as failure:
        if failure.status == NO_TOOLCHAIN:
            raise Unavailable(str(failure)) from failure
        raise


def built(name: str) -> Path:
    """The directory with the programs of a folder in tests/tools, such as `etcd`."""
    return installed_by("tests/tools/build", name)


def helm() -> Path:
    """The directory with helm3, helm4, kubectl and, on Debian, promtool."""
    return installed_by("tests/tools/helm")
