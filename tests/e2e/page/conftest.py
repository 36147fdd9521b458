"""The option of the page's test."""

from pathlib import Path


def pytest_addoption(parser):
    parser.addoption("--pictures", type=Path, help="the directory for pictures of the page, as in --pictures=DIR")
