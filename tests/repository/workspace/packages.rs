//! What each package and each suite makes cargo compile.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::command::{build_script, output_of, repository};

fn cargo(arguments: &[&str]) -> String {
    output_of(Command::new(env!("CARGO")).current_dir(repository()).args(arguments).arg("--frozen"))
}

fn metadata() -> Value {
    serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version=1"])).unwrap()
}

/// The selected packages and all their dependencies, each with its features.
fn tree(selection: &[&str]) -> BTreeSet<String> {
    let tree = cargo(&[&["tree", "--prefix=none", "--format={p} {f}"], selection].concat());
    let packages = tree.lines().filter(|line| !line.is_empty());
    packages.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn this_package_enables_every_feature_of_the_workspace() {
    let all = tree(&["--workspace"]);
    let own = tree(&["--package=metastore-workspace"]);
    let missing: Vec<_> = all.difference(&own).filter(|it| !it.starts_with("metastore-")).collect();
    assert!(missing.is_empty(), "add to tests/repository/Cargo.toml: {missing:#?}");
}

#[test]
fn cargo_run_starts_core() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().unwrap();
    let defaults: Vec<_> = packages.iter().filter_map(|it| it["default_run"].as_str()).collect();
    assert_eq!(defaults, ["metastore-core"]);
}

/// The layer of dependencies has stubs instead of sources, and `links` requires a build script.
#[test]
fn the_dockerfile_has_a_stub_for_each_build_script_that_cargo_requires() {
    let dockerfile = std::fs::read_to_string(repository().join("Dockerfile")).unwrap();
    let metadata = metadata();
    for package in metadata["packages"].as_array().unwrap() {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let script = manifest.strip_prefix(repository()).unwrap().with_file_name("build.rs");
        let script = format!(" {} ", script.display());
        assert!(package["links"].is_null() || dockerfile.contains(&script), "{script}");
    }
}

#[test]
fn tests_that_drive_the_programs_do_not_link_them() {
    let tree = tree(&["--package=metastore-e2e-tests", "--package=metastore-load"]);
    for library in ["metastore-core ", "metastore-sidecar ", "rocksdb "] {
        let found = tree.iter().find(|it| it.starts_with(library));
        assert_eq!(found, None, "move the test that needs it to tests/integration");
    }
}

#[test]
fn the_domain_depends_only_on_crates_without_io() {
    let tree = tree(&["--package=metastore-domain", "--edges=normal", "--depth=1"]);
    let names: Vec<_> = tree.iter().filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(names, ["bytes", "crc32c", "metastore-domain", "slab", "thiserror"]);
}

#[test]
fn every_test_program_can_be_built_alone() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().unwrap();
    let targets = packages.iter().flat_map(|package| package["targets"].as_array().unwrap());
    let names = targets.filter(|it| it["test"] == true).map(|it| it["name"].as_str().unwrap());
    let expected: BTreeSet<_> =
        names.chain(["clients", "page"]).map(|name| name.replace('-', "_")).collect();
    let found = build_script("suites");
    assert_eq!(found.lines().map(str::to_owned).collect::<BTreeSet<_>>(), expected);
}

#[test]
fn a_suite_builds_only_the_programs_that_it_starts() {
    for (suite, programs) in [
        ("compat", "core\n"),
        ("probes", "core\nsidecar\n"),
        ("page", "core\nsidecar\n"),
        ("simulation", ""),
        ("metastore_sidecar", ""),
    ] {
        assert_eq!(build_script(&format!("programs_of {suite}")), programs, "{suite}");
    }
}
