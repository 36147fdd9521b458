//! Reports a test that cannot run on this machine.

use std::io::Write;

/// Reports that the current test is skipped, in the line that `tests/run` counts. Call it on the
/// test's own thread, which has the test's name.
///
/// Panics if `METASTORE_REQUIRE_ALL` is set.
pub fn skip(reason: &str) {
    let reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    let is_required = std::env::var_os("METASTORE_REQUIRE_ALL").is_some();
    assert!(!is_required, "METASTORE_REQUIRE_ALL forbids a skip: {reason}");
    // Cargo names a test program `<suite>-<hash>`.
    let program = std::env::current_exe().expect("a test knows its own path");
    let program = program.file_name().unwrap_or_default().to_string_lossy();
    let suite = program.split('-').next().unwrap_or_default();
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("unnamed");
    let line = format!("\n!!!! SKIPPED {suite}::{test}: {reason} !!!!\n");
    // The test harness captures `eprintln!`, and discards it when the test passes.
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}
