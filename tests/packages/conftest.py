"""The option and the directory that the tests of the packages use."""

import tempfile
from pathlib import Path

import pytest


def pytest_addoption(parser):
    parser.addoption("--prebuilt", action="store_true", help="test_images.py does not let the Dockerfile compile")


@pytest.fixture
def work():
    """A directory for one test. The path of `tmp_path` is too long for the programs' Unix sockets."""
    with tempfile.TemporaryDirectory(prefix="dist-") as directory:
        yield Path(directory)
