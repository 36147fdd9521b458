//! The flags, variables and files of a release give each setting the value that they gave it then.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use metastore_tests::member::sidecar_binary;
use serde_json::Value;

use crate::{files, needs_pod, read, releases};

/// `VARIABLE=value` for each setting that does not have metastore's default. Words that begin with
/// a dash are flags, and the others are variables.
///
/// The exit code does not matter: this machine lacks the files and hosts that the settings name.
fn effective(directory: &Path, words: &str) -> BTreeSet<String> {
    let (flags, variables): (Vec<_>, Vec<_>) = words.split(' ').partition(|it| it.starts_with('-'));
    let output = Command::new(sidecar_binary())
        .current_dir(directory)
        .env_clear()
        // A core that is installed on this machine must not be asked.
        .env("METASTORE_ADMIN_SOCKET", "absent.sock")
        // Nor the bucket that the settings name: this is no endpoint, so no request is sent.
        .env("AWS_ENDPOINT", "no:endpoint")
        .envs(variables.iter().map(|it| it.split_once('=').unwrap()))
        .args(["validate", "--explain", "--format=json"])
        .args(flags)
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).expect(words);
    let settings = report["settings"].as_array().unwrap_or_else(|| panic!("{words}: {report}"));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let given = settings.iter().filter(|it| it["source"] != "default");
    given.map(|it| format!("{}={}", text(&it["variable"]), text(&it["value"]))).collect()
}

#[test]
fn each_released_configuration_keeps_its_values() {
    for folder in releases().iter().map(|release| release.join("settings")) {
        for file in files(&folder, "txt") {
            let text = read(&file);
            let (words, kept) = text.split_once("\n\n").unwrap();
            let today = effective(&folder, &words.replace('\n', " "));
            let changed: Vec<_> = kept.lines().filter(|line| !today.contains(*line)).collect();
            assert!(kept.lines().count() > 3, "{} is incomplete", file.display());
            assert!(changed.is_empty(), "{}: {changed:#?} became {today:#?}", file.display());
        }
    }
}

#[test]
fn each_variable_that_a_released_chart_set_is_read() {
    let mut seen = BTreeSet::new();
    for folder in releases().iter().map(|release| release.join("values")) {
        for file in files(&folder, "env") {
            let text = read(&file);
            // The other files start both programs in `variables.rs`.
            if !needs_pod(&text) || !seen.insert(text.clone()) {
                continue;
            }
            // Kubernetes sets the name, and expands it in the other variables.
            let dir = tempfile::tempdir().unwrap();
            let pod = "store-metastore-0";
            std::fs::write(dir.path().join("env"), text.replace("$(METASTORE_NAME)", pod)).unwrap();
            let words = format!("METASTORE_ENV_FILE=env METASTORE_NAME={pod}");
            let today = effective(dir.path(), &words);
            let is_read = |name: &str| today.iter().any(|it| it.starts_with(&format!("{name}=")));
            let names = text.lines().map(|line| line.split_once('=').unwrap().0);
            let unread: Vec<_> = names.filter(|name| !is_read(name)).collect();
            assert!(unread.is_empty(), "{}: {unread:?}", file.display());
        }
    }
    assert!(!seen.is_empty());
}
