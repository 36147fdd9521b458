//! Both tiers end their output with what has failed (`.ci/steps.sh`).

use std::process::Command;

use crate::command::repository;

/// What cargo-nextest prints for a test that fails and one that hangs.
const NEXTEST: &str = "        PASS [   0.011s] (1/3) metastore-tests::compat kv::fine
        FAIL [   0.012s] (2/3) metastore-tests::compat kv::wrong
  stderr ───
    thread 'kv::wrong' (7) panicked at tests/e2e/compat/kv.rs:9:5:
    assertion `left == right` failed

      left: 1
     right: 2
    note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
    --- end of output
    a line of core
     TIMEOUT [ 600.002s] (3/3) metastore-tests::compat kv::hangs
     Summary [ 600.020s] 3 tests run: 1 passed, 1 failed, 1 timed out, 0 skipped
        FAIL [   0.012s] (2/3) metastore-tests::compat kv::wrong";

/// The script's exit code, and its summary.
fn run(script: &str) -> (i32, String) {
    let directory = tempfile::tempdir().unwrap();
    let script = format!("fails() {{ echo \"$OUTPUT\"; false; }}; . .ci/steps.sh; {script}");
    let mut bash = Command::new("bash");
    bash.current_dir(repository()).args(["-uc", &script]).env("TMPDIR", directory.path());
    let output = bash.env("SEED", "7").env("OUTPUT", NEXTEST).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (output.status.code().unwrap(), text.split_once("Summary, with SEED=7").unwrap().1.to_owned())
}

#[test]
fn the_gate_stops_at_a_failure_and_ends_with_the_tests_and_their_assertions() {
    let (code, summary) = run("set -eo pipefail; step first fails; step second true");
    assert_eq!(code, 1);
    assert!(!summary.contains("second"), "{summary}");
    let lines: Vec<_> = NEXTEST.lines().collect();
    let expected = [1, 3, 4, 6, 7, 11].map(|number| lines[number]).join("\n");
    assert!(summary.ends_with(&format!(".log.\n{expected}\n")), "{summary}");
}

#[test]
fn the_second_tier_continues_and_fails_although_its_last_step_passes() {
    let (code, summary) = run("OUTPUT='the reason'; step first fails; step second true");
    assert_eq!(code, 1);
    assert!(summary.contains("s  first\npassed"), "{summary}");
    assert!(summary.ends_with("the reason\n"), "{summary}");
}

#[test]
fn a_run_that_passes_lists_its_skipped_tests() {
    let (code, summary) = run("step first echo '!!!! SKIPPED page: no browser !!!!'");
    assert_eq!(code, 0);
    assert!(summary.ends_with("in all\nskipped: page: no browser\n"), "{summary}");
    let (_, summary) =
        run("step first echo 'SKIPPED test_page.py::test_page - Skipped: no browser'");
    assert!(summary.ends_with("skipped: test_page.py::test_page: no browser\n"), "{summary}");
}

#[test]
fn a_run_that_ends_between_two_steps_does_not_pass() {
    assert_eq!(run("set -e; step first true; (exit 5)").0, 5);
    assert_eq!(run("step first true; kill $$; step second true").0, 143);
}
