//! Keeps core from creating an empty store, or opening another one, when the operator means
//! an existing store. Compares suspicious settings with the disk, and writes nothing.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use metastore_messages::data_dir::Name;

use super::first_start;
use crate::file::legacy;
use crate::file::syntax::word;
use crate::finding::{ConfigError, Finding};
use crate::settings::Settings;
use crate::table::DATA_DIR;

/// The search for a misread directory reads at most 10,000 names of each directory, and 200
/// directories. It finds nothing beyond them.
const NAMES_MAX: usize = 10_000;
const DIRECTORIES_MAX: usize = 200;

/// The reasons not to start that depend on what the data directory has. May wait for the disk.
pub fn wrong_store(settings: &Settings) -> Vec<ConfigError> {
    [other_store(settings).as_slice(), first_start::errors(settings)].concat()
}

fn other_store(settings: &Settings) -> Vec<ConfigError> {
    let suspects = &settings.suspects;
    let working = std::env::current_dir().unwrap_or_default();
    let meant = settings.member.absolute_data_dir();
    let legacy = suspects.legacy_data_dir.as_ref().map(|path| absolute(path));
    let legacy = legacy.filter(|path| has_store(path));
    if suspects.is_data_dir_unknown {
        return match legacy {
            Some(found) => vec![left_behind(&found, None)],
            None => Vec::new(),
        };
    }

    // A user that may not look into the directory leaves the decision to core.
    let is_empty = meant.join(Name::Identity).try_exists().is_ok_and(|exists| !exists);
    let mut misplaced = legacy.filter(|path| !is_same(path, &meant));
    if misplaced.is_none() && is_empty {
        misplaced = misread_store(&working, &meant);
    }
    let mut errors = Vec::new();
    if let Some(found) = misplaced {
        errors.push(left_behind(&found, Some(&meant)));
    } else if is_empty
        && let Some(other) = suspects.other_data_dir.as_deref().map(absolute)
        && has_store(&other)
    {
        errors.push(elsewhere(settings, &other, &meant));
    }
    if !is_empty {
        return errors;
    }

    errors.extend(suspects.findings.iter().map(|finding| with_empty_store(finding, &meant)));
    // The store may be that of the name without its quotes or its comment.
    let is_named = |it: PathBuf| it.extension().is_some_and(|end| end == "etcd") && has_store(&it);
    if let Some(finding) = &suspects.of_name
        && directories(&working).any(is_named)
    {
        errors.push(with_empty_store(finding, &meant));
    }
    errors
}

/// The error that a suspicious setting becomes if the data directory `meant` is empty.
fn with_empty_store(finding: &Finding, meant: &Path) -> ConfigError {
    let reason =
        format!("{}, and core would create an empty store in {}", finding.reason, shown(meant));
    ConfigError { reason, ..finding.clone() }
}

/// The settings have moved the data directory from `found`, which has a store, to `meant`.
fn elsewhere(settings: &Settings, found: &Path, meant: &Path) -> ConfigError {
    let why = if settings.is_like_etcd() {
        "which core uses without etcd's settings"
    } else {
        "which core uses with etcd's settings"
    };
    let found = shown(found);
    let meant = shown(meant);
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

/// One of the two may be a link to the other.
pub(super) fn is_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// A store that was meant to be at `meant`, from a line that has been corrected since.
fn misread_store(working: &Path, meant: &Path) -> Option<PathBuf> {
    let is_misread = |path: &PathBuf| {
        path.file_name().is_some_and(|name| legacy::is_misread(&name.to_string_lossy()))
    };
    let roots = meant.ancestors().filter(|it| *it != working).chain([working]);
    let mut next: VecDeque<_> =
        roots.flat_map(directories).filter(is_misread).take(DIRECTORIES_MAX).collect();
    for _ in 0..DIRECTORIES_MAX {
        let path = next.pop_front()?;
        if !has_store(&path) {
            // Each slash of the path or of the comment made one more level.
            next.extend(directories(&path).take(DIRECTORIES_MAX.saturating_sub(next.len())));
            continue;
        }
        let text = path.strip_prefix(working).unwrap_or(&path).to_string_lossy();
        if legacy::may_mean(&text, working, meant) {
            return Some(path);
        }
    }
    None
}

fn directories(parent: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = parent.read_dir().into_iter().flatten().take(NAMES_MAX).flatten();
    entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir())).map(|it| it.path())
}

/// `meant` is `None` if the line that names it is invalid.
fn left_behind(found: &Path, meant: Option<&Path>) -> ConfigError {
    let reason =
        format!("an older release misread the settings, and created a store in {}", shown(found));
    let keep = format!("to use it where it is, write {DATA_DIR}={}", shown(found));
    let (reason, remedy) = match meant {
        None => {
            (reason, format!("move it to the directory that you mean, and write that path; {keep}"))
        }
        Some(meant) if has_store(meant) => (
            format!("{reason}; they mean {}, which has another store", shown(meant)),
            format!("{keep}; to use the other one, move the first away"),
        ),
        Some(meant) => (
            format!("{reason}; they mean {}, where core would create an empty one", shown(meant)),
            format!("move the store there; {keep}"),
        ),
    };
    ConfigError::of_name(DATA_DIR, reason, remedy)
}

fn shown(path: &Path) -> String {
    word(&crate::shown::without_url_users(&path.to_string_lossy()))
}
