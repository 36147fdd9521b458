import signal


def pytest_configure():
    """SIGTERM acts as Ctrl-C does, so that the tests stop their processes."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
