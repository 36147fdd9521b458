"""The option of the dashboard's test."""


def pytest_addoption(parser):
    parser.addoption("--seconds", type=int, default=60, help="the duration of the dashboard's load")
