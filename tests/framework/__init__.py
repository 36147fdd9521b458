"""What the Python suites share. `rust` is the harness of the Rust suites."""
