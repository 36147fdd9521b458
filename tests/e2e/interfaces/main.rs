//! What supported releases offered still works. `tests/released/interfaces` has a folder for each.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod names;
mod protocols;
mod settings;
mod variables;

use std::path::{Path, PathBuf};

use metastore_tests::checkout;

/// The folders of the supported releases.
fn releases() -> Vec<PathBuf> {
    let mut folders = entries(&checkout::path("tests/released/interfaces"));
    folders.retain(|path| path.is_dir());
    assert!(!folders.is_empty());
    folders
}

/// The files of a folder with this extension; at least one.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = entries(folder);
    files.retain(|path| path.extension().is_some_and(|it| it == extension));
    assert!(!files.is_empty(), "{} has no .{extension}", folder.display());
    files
}

/// Whether the programs can start with this settings file only in a pod of a StatefulSet.
fn needs_pod(settings: &str) -> bool {
    settings.lines().any(|line| line.starts_with("METASTORE_STATEFUL_SET="))
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = folder.read_dir().unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
