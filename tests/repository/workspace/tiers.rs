//! The lists in `.config/nextest.toml` stay true when tests are renamed, and no test falls between
//! the tiers.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use crate::command::{build_script, output_of, repository};

fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap()
}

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
    let config = read(".config/nextest.toml");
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

#[test]
fn each_profile_that_the_second_tier_leaves_out_runs_in_the_gate() {
    let gate = read(".ci/run").replace("make test\n", "tests/run --profile quick\n");
    for profile in build_script(". tests/framework/scripts/tiers.sh; echo ${gate_profiles[*]}")
        .split_whitespace()
    {
        assert!(gate.contains(&format!("tests/run --profile {profile}\n")), "{profile}");
    }
}

#[test]
fn each_runner_of_tests_is_called_by_the_second_tier() {
    // `make bench` and `make fuzz` are in no tier, and the first steps run only in the gate.
    let exceptions = ["tests/bench", "tests/fuzz", "tests/repository"];
    let commands = commands_of_the_second_tier();
    let is_called = |path: &Path| {
        let is_named = commands.split_whitespace().any(|word| Path::new(word) == path);
        is_named || exceptions.iter().any(|exception| Path::new(exception) == path)
    };
    let files = build_script("find tests -mindepth 2 -name 'test_*.py' -o -name run -type f");
    assert!(files.lines().count() > 50, "{files}");
    for file in files.lines() {
        assert!(Path::new(file).ancestors().any(is_called), "no step runs {file}");
    }
}

/// The text of the second tier's script, and the recipes of the make targets that it calls.
fn commands_of_the_second_tier() -> String {
    let mut commands = read("tests/framework/scripts/long");
    for rule in read("Makefile").split("\n\n") {
        let target = rule.split(':').next().unwrap();
        if commands.contains(&format!("\" make {target}\n")) {
            commands.push_str(rule);
            commands.push('\n');
        }
    }
    commands
}

/// The real lists select from a package that has an empty file for each suite.
#[test]
fn a_test_that_no_list_names_runs_in_the_second_tier() {
    let package = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = package.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    write("Cargo.toml", "[package]\nname = 'sample'\nedition = '2024'\n");
    write(".config/nextest.toml", &read(".config/nextest.toml"));
    build_script("suites").lines().for_each(|suite| write(&format!("tests/{suite}.rs"), ""));
    let new = "#[test] fn new() {}";
    write("tests/unknown.rs", new);
    write("tests/locks.rs", &format!("{new} mod lock {{ {new} }}"));
    write("tests/recovery.rs", &format!("{new} mod disk_full {{ {new} }}"));

    let runner = build_script(".ci/nextest");
    let list = |option: &str, value: &str| {
        let mut nextest = Command::new(runner.trim());
        nextest.args(["nextest", "list", "--message-format=oneline", option, value]);
        nextest.args(["--test=unknown", "--test=locks", "--test=recovery"]);
        nextest.env_remove("CARGO_TARGET_DIR").env_remove("CARGO_BUILD_BUILD_DIR");
        output_of(nextest.env_remove("NEXTEST_PROFILE").current_dir(&package))
    };
    assert_eq!(list("--profile", "quick"), "sample::locks lock::new\n");
    assert_eq!(list("--profile", "contract"), "sample::recovery new\n");
    let rest =
        list("--filterset", &build_script(". tests/framework/scripts/tiers.sh; long_filter rest"));
    assert_eq!(rest, "sample::locks new\nsample::recovery disk_full::new\nsample::unknown new\n");
}
