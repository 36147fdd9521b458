"""The suites that drive the real programs; all but the page are written in Rust."""
