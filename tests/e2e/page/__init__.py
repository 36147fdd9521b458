"""Checks the sidecar's page in a headless Chromium, against the real programs; it requires Chromium and Node.js."""
