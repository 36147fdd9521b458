//! The lists in `.config/nextest.toml` stay true when tests are renamed.

use std::fs;
use std::process::Command;
use std::sync::LazyLock;

use crate::command::{build_script, repository};

/// Whether the sources of a suite declare the test or the module that a filter names.
fn is_declared(suite: &str, filter: &str) -> bool {
    let last = |path: &str| path.rsplit("::").next().unwrap().to_owned();
    let pattern = match filter.strip_suffix("::*") {
        Some(module) => format!("mod {};", last(module)),
        None => format!("fn {}(", last(filter).replace('*', ".*")),
    };
    static SUITES: LazyLock<String> = LazyLock::new(|| build_script("find_suites"));
    let path = SUITES.lines().find_map(|line| line.strip_prefix(suite)?.strip_prefix(' ')).unwrap();
    let mut grep = Command::new("grep");
    grep.current_dir(repository()).args(["-rq", &pattern, path]).status().unwrap().success()
}

#[test]
fn each_listed_test_exists() {
    let config = fs::read_to_string(repository().join(".config/nextest.toml")).unwrap();
    let mut count = 0;
    let mut suite = "";
    for line in config.lines() {
        // A line without a suite continues the one before it.
        if let Some((_, rest)) = line.split_once("binary(=") {
            suite = rest.split(')').next().unwrap();
        }
        for rest in line.split(" test(").skip(1) {
            let filter = rest.split(')').next().unwrap().trim_matches(['=', '#']);
            assert!(is_declared(suite, filter), "this line selects no test: {line}");
            count += 1;
        }
    }
    assert!(count > 20, "only {count} lines were understood");
    assert!(!is_declared("compat", "kv::absent") && !is_declared("compat", "absent::*"));
}
