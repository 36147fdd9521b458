//! Keeps core from creating an empty store, or opening the wrong one, when the operator means an
//! existing store. The checks compare the settings with the disk, and write nothing.
//!
//! A store is *misplaced* if an older release created it in a directory that the operator did not
//! mean. Those releases took a value in the settings file literally. For the line
//! `METASTORE_DATA_DIR=/srv/store  # on the SSD`, they created a directory whose name ends with the
//! comment. This release reads the same line as `/srv/store`, and would create an empty store
//! there.
//!
//! `Settings::suspects` contains the signs of a wrong directory that were noticed while the
//! settings were parsed. Whether they are errors depends on what this file finds on the disk.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use metastore_messages::data_dir::Name;

use super::first_start;
use crate::file::legacy;
use crate::file::syntax::quoted;
use crate::finding::{ConfigError, Finding};
use crate::settings::Settings;
use crate::table::DATA_DIR;

/// The search for a misplaced store reads at most this many entries of each directory.
const NAMES_MAX: usize = 10_000;
/// The search gives up after it has examined this many directories.
const DIRECTORIES_MAX: usize = 200;

/// Returns the reasons not to start that depend on which directories contain a store. This may
/// block on the disk.
pub fn data_dir_errors(settings: &Settings) -> Vec<ConfigError> {
    [location_errors(settings).as_slice(), first_start::errors(settings)].concat()
}

/// Returns the errors which show that the data directory is not the one that the operator means.
fn location_errors(settings: &Settings) -> Vec<ConfigError> {
    if settings.suspects.is_data_dir_setting_invalid {
        // There is no directory to compare with, but the invalid line may have misplaced a store.
        let misplaced = find_store_at_literal_path(settings);
        return misplaced.iter().map(|found| misplaced_store_error(found, None)).collect();
    }

    let meant = settings.member.absolute_data_dir();
    let misplaced = find_store_at_literal_path(settings).filter(|path| !is_same(path, &meant));
    if would_create_store(&meant) {
        new_store_errors(settings, &meant, misplaced)
    } else {
        misplaced.iter().map(|found| misplaced_store_error(found, Some(&meant))).collect()
    }
}

/// Returns the reasons not to create an empty store in `meant`: first an existing store in another
/// directory, and then the suspicious settings. `known_misplaced` is the misplaced store that the
/// settings file reveals, if any.
fn new_store_errors(
    settings: &Settings,
    meant: &Path,
    known_misplaced: Option<PathBuf>,
) -> Vec<ConfigError> {
    // If the working directory is unknown, the empty path makes the searches in it find nothing.
    let working_dir = std::env::current_dir().unwrap_or_default();

    let mut errors = Vec::new();
    if let Some(found) = known_misplaced.or_else(|| search_misplaced_store(&working_dir, meant)) {
        errors.push(misplaced_store_error(&found, Some(meant)));
    } else if let Some(found) = find_store_at_other_default(settings) {
        errors.push(other_default_error(settings, &found, meant));
    }
    errors.extend(settings.suspects.findings.iter().map(|it| empty_store_error(it, meant)));
    errors.extend(suspicious_name_error(settings, &working_dir, meant));
    errors
}

/// Returns the directory that the current settings file names when it is read literally, as older
/// releases did, if it contains a store. That store is misplaced unless the operator means the same
/// directory.
fn find_store_at_literal_path(settings: &Settings) -> Option<PathBuf> {
    let directory = absolute(settings.suspects.legacy_data_dir.as_deref()?);
    has_store(&directory).then_some(directory)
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

/// Whether both paths exist and lead to the same file after symbolic links are resolved.
pub(super) fn is_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// Searches for a misplaced store whose line in the settings file has since been corrected, so that
/// the file no longer reveals the path. The search starts from the directories with a misread name,
/// such as `store  # on the SSD` or `~`, in the working directory and in the ancestors of `meant`.
fn search_misplaced_store(working_dir: &Path, meant: &Path) -> Option<PathBuf> {
    let is_misread = |path: &PathBuf| {
        path.file_name().is_some_and(|name| legacy::is_misread(&name.to_string_lossy()))
    };
    let roots = meant.ancestors().filter(|it| *it != working_dir).chain([working_dir]);
    let mut queue: VecDeque<_> =
        roots.flat_map(directories).filter(is_misread).take(DIRECTORIES_MAX).collect();
    for _ in 0..DIRECTORIES_MAX {
        let path = queue.pop_front()?;
        if !has_store(&path) {
            // The store may be deeper, because every slash in the misread value, even in its
            // comment, created another level of directories.
            queue.extend(directories(&path).take(DIRECTORIES_MAX.saturating_sub(queue.len())));
            continue;
        }
        let text = path.strip_prefix(working_dir).unwrap_or(&path).to_string_lossy();
        if legacy::may_mean(&text, working_dir, meant) {
            return Some(path);
        }
    }
    None
}

/// Lists the subdirectories of `parent`. Anything that cannot be read is skipped.
fn directories(parent: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let listing = parent.read_dir().into_iter().flatten();
    let entries = listing.take(NAMES_MAX).filter_map(Result::ok);
    entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir())).map(|it| it.path())
}

/// Builds the error for the misplaced store in `found`. `meant` is the configured data directory,
/// or `None` if the line that sets it is invalid.
fn misplaced_store_error(found: &Path, meant: Option<&Path>) -> ConfigError {
    let found = quoted_path(found);
    let cause = format!("an older release misread the settings, and created a store in {found}");
    let keep = format!("to use it where it is, write {DATA_DIR}={found}");
    let Some(meant) = meant else {
        let remedy = format!("move it to the directory that you mean, and write that path; {keep}");
        return ConfigError::of_name(DATA_DIR, cause, remedy);
    };

    let conflict = format!("{cause}; the settings mean {}", quoted_path(meant));
    if has_store(meant) {
        let reason = format!("{conflict}, which has another store");
        let remedy = format!("{keep}; to use the other one, move the first away");
        return ConfigError::of_name(DATA_DIR, reason, remedy);
    }
    let reason = format!("{conflict}, where core would create an empty one");
    let remedy = format!("move the store there; {keep}");
    ConfigError::of_name(DATA_DIR, reason, remedy)
}

/// Formats a path for a message: in quotes, and without any credentials.
fn quoted_path(path: &Path) -> String {
    quoted(&crate::shown::redact_name_or_path(&path.to_string_lossy()))
}
