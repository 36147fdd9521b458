//! Reports a test that cannot run on this machine.

use std::fs::File;
use std::io::Write;

use crate::suite;

/// Reports that the current test is skipped, in the line that `tests/run` counts. Call it on the
/// test's own thread, which has the test's name.
///
/// Panics if `METASTORE_REQUIRE_ALL` is set.
pub fn skip(reason: &str) {
    let reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    let is_required = std::env::var_os("METASTORE_REQUIRE_ALL").is_some();
    assert!(!is_required, "METASTORE_REQUIRE_ALL forbids a skip: {reason}");
    let suite = suite::name();
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("unnamed");
    let line = format!("\n!!!! SKIPPED {suite}::{test}: {reason} !!!!\n");
    // The test harness captures `eprintln!`, and discards it when the test passes.
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
    if let Some(path) = std::env::var_os("SKIPPED_TESTS") {
        let mut file = File::options().append(true).open(path).expect("tests/run has created it");
        file.write_all(line.as_bytes()).expect("the list of skipped tests is writable");
    }
}
