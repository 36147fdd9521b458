//! Keeps core from creating an empty store, or opening the wrong one, when the operator means an
//! existing store. The checks compare the settings with the disk, and write nothing.
//!
//! `Settings::suspects` contains the signs of a wrong directory that were noticed while the
//! settings were parsed. Whether they are errors depends on what this file finds on the disk.

use std::path::{Path, PathBuf};

use metastore_messages::data_dir::Name;

use super::first_start;
use crate::file::syntax::quoted;
use crate::finding::{ConfigError, Finding};
use crate::settings::Settings;
use crate::table::DATA_DIR;

/// The search for another `.etcd` directory reads at most this many entries.
const NAMES_MAX: usize = 10_000;

/// Returns the reasons not to start that depend on which directories contain a store. This may
/// block on the disk.
pub fn data_dir_errors(settings: &Settings) -> Vec<ConfigError> {
    [location_errors(settings).as_slice(), first_start::errors(settings)].concat()
}

/// Returns the reasons not to create an empty store: first an existing store in another directory,
/// and then the suspicious settings.
fn location_errors(settings: &Settings) -> Vec<ConfigError> {
    let meant = settings.member.absolute_data_dir();
    // If the setting is invalid, there is no directory to compare with.
    if settings.suspects.is_data_dir_setting_invalid || !would_create_store(&meant) {
        return Vec::new();
    }
    // If the working directory is unknown, the empty path makes the search in it find nothing.
    let working_dir = std::env::current_dir().unwrap_or_default();

    let mut errors = Vec::new();
    if let Some(found) = find_store_at_other_default(settings) {
        errors.push(other_default_error(settings, &found, &meant));
    }
    errors.extend(settings.suspects.findings.iter().map(|it| empty_store_error(it, &meant)));
    errors.extend(suspicious_name_error(settings, &working_dir, &meant));
    errors
}

/// The default data directory is `NAME.etcd` with etcd's settings, and usually `./data` without
/// them. Returns the default that is not in effect, if it contains a store. The operator has then
/// probably added or removed one of etcd's settings without meaning to change the directory.
fn find_store_at_other_default(settings: &Settings) -> Option<PathBuf> {
    let directory = absolute(settings.suspects.other_data_dir.as_deref()?);
    has_store(&directory).then_some(directory)
}

/// Stray quotes or a comment in the member's name also change the directory `NAME.etcd`. Returns an
/// error if the name is suspicious and another `.etcd` directory contains a store, because that
/// store may belong to the intended name.
fn suspicious_name_error(
    settings: &Settings,
    working_dir: &Path,
    meant: &Path,
) -> Option<ConfigError> {
    let name_finding = settings.suspects.of_name.as_ref()?;
    let is_dot_etcd_store =
        |path: PathBuf| path.extension().is_some_and(|end| end == "etcd") && has_store(&path);
    directories(working_dir).any(is_dot_etcd_store).then(|| empty_store_error(name_finding, meant))
}

/// Turns the warning about a suspicious setting into an error, for the empty directory `meant`.
fn empty_store_error(finding: &Finding, meant: &Path) -> ConfigError {
    let reason = format!(
        "{}, and core would create an empty store in {}",
        finding.reason,
        quoted_path(meant)
    );
    ConfigError { reason, ..finding.clone() }
}

/// Builds the error for a store in the default directory `found`, while the settings select
/// `meant`.
fn other_default_error(settings: &Settings, found: &Path, meant: &Path) -> ConfigError {
    let why = if settings.is_like_etcd() {
        "which core uses without etcd's settings"
    } else {
        "which core uses with etcd's settings"
    };
    let found = quoted_path(found);
    let meant = quoted_path(meant);
    let reason =
        format!("core would create an empty store in {meant}, and there is one in {found}, {why}");
    let remedy = format!(
        "to use that one, write {DATA_DIR}={found}, or move it; to begin a new one, move it away"
    );
    settings.finding(DATA_DIR, reason, remedy)
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn has_store(directory: &Path) -> bool {
    directory.join(Name::Identity).exists()
}

/// Whether `directory` is known to contain no store. If this user may not read the directory, both
/// this and [`has_store`] are false, and core checks the directory again.
fn would_create_store(directory: &Path) -> bool {
    directory.join(Name::Identity).try_exists().is_ok_and(|exists| !exists)
}

/// Lists the subdirectories of `parent`. Anything that cannot be read is skipped.
fn directories(parent: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let listing = parent.read_dir().into_iter().flatten();
    let entries = listing.take(NAMES_MAX).filter_map(Result::ok);
    entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir())).map(|it| it.path())
}

/// Formats a path for a message: in quotes, and without any credentials.
fn quoted_path(path: &Path) -> String {
    quoted(&crate::shown::redact_name_or_path(&path.to_string_lossy()))
}
