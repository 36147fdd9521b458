//! Detects a data directory that core must not use, because it contains another program's data or
//! because a script written for etcd has changed it.
//!
//! etcd keeps its data in the subdirectory `member`. Core puts a small *guard* file of that name in
//! its own data directory, so that etcd cannot start there.

use std::fmt;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use super::guard::{Change, is_written_by_core};
use super::names::Name;
use crate::words::shell_quoted;

/// File and directory names that indicate the data of another store: etcd's `member` directory and
/// its proxy, RocksDB and LevelDB, PostgreSQL, MySQL, MongoDB, Redis, ZooKeeper, Consul and Kafka.
const OTHER_STORES_NAMES: [&str; 14] = [
    "snap",
    "wal",
    "proxy",
    "CURRENT",
    "PG_VERSION",
    "base",
    "ibdata1",
    "WiredTiger",
    "dump.rdb",
    "appendonly.aof",
    "appendonlydir",
    "version-2",
    "raft",
    "meta.properties",
];

/// Why core must not use a directory, and what the operator should do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    pub reason: String,
    pub remedy: String,
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.reason, self.remedy)
    }
}

/// Returns the reason why core must not use `directory`, or `None` if core may use it. Fails if the
/// directory does not exist, or if this user may not read it.
pub fn why_foreign(directory: &Path) -> io::Result<Option<Foreign>> {
    // If core has initialised the directory, or has begun to, only the guard file is checked: a
    // `Change` means that a script has removed or replaced it.
    for own in [Name::Creating, Name::Identity] {
        if directory.join(own).try_exists()? {
            return Ok(Change::in_directory(directory).map(|change| Foreign {
                reason: change.reason(directory),
                remedy: change.remedy(directory),
            }));
        }
    }
    if directory.join(Name::EtcdMember).is_dir() {
        let reason = "this is the data of etcd".to_owned();
        let remedy = format!(
            "to move it, stop etcd, run `metastore-core restore {} --data-dir NEW --bump-revision 0`, \
             and make NEW the data directory: docs/deploy/migrate.md",
            directory.display()
        );
        return Ok(Some(Foreign { reason, remedy }));
    }
    if let Some(found) = lone_guard(directory) {
        return Ok(Some(found));
    }
    foreign_entries(directory)
}

/// Looks for the data of a member in a subdirectory, and for entries of other programs. Unlike
/// [`why_foreign`], this does not object to etcd's data in `member`, or in a renamed `member` that
/// is about to be converted.
pub fn foreign_entries(directory: &Path) -> io::Result<Option<Foreign>> {
    let mut names = Vec::new();
    for entry in directory.read_dir()? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with('.') && name != "lost+found");
    names.sort();
    let is_core_name = |name: &String| Name::own().any(|own| own.as_str() == *name);
    let (core_names, other_names): (Vec<_>, Vec<_>) = names.into_iter().partition(is_core_name);

    if let Some(name) = other_names.iter().find(|name| has_member_data(&directory.join(name))) {
        let reason = format!("the directory {name} in it has the data of a member");
        let remedy = "set METASTORE_DATA_DIR to that directory, or to a new one".to_owned();
        return Ok(Some(Foreign { reason, remedy }));
    }

    let name_conflict = find_name_conflict(directory, &core_names, &other_names);
    let other_store = find_other_store(directory, &other_names);
    Ok(other_store.or(name_conflict).map(|name| Foreign {
        reason: format!("{name} belongs to another program"),
        remedy: "METASTORE_DATA_DIR must be a directory of metastore, or a new one".to_owned(),
    }))
}

/// Whether `directory` is a data directory of core or of etcd.
fn has_member_data(directory: &Path) -> bool {
    directory.join(Name::Identity).exists()
        || directory.join("member/snap").exists()
        || unconverted_etcd_data(directory).is_some()
}

/// Finds an entry that has one of core's names, such as `checkpoint`, but belongs to another
/// program. Core must not remove such an entry.
///
/// Core creates `LOCK` before anything else. If `LOCK` is missing and unrelated files exist, core
/// has therefore not created the entries in `core_names`.
fn find_name_conflict<'n>(
    directory: &Path,
    core_names: &'n [String],
    other_names: &[String],
) -> Option<&'n String> {
    let has_lock = core_names.iter().any(|name| name == Name::Lock.as_str());
    if has_lock || other_names.iter().all(|name| is_socket(&directory.join(name))) {
        return None;
    }
    // etcd keeps its self-signed certificates under the same name as core, `fixtures`.
    core_names.iter().find(|name| *name != Name::SelfSigned.as_str())
}

/// Finds an entry whose name is in [`OTHER_STORES_NAMES`].
fn find_other_store<'n>(directory: &Path, other_names: &'n [String]) -> Option<&'n String> {
    // Next to etcd's data, `wal` is that etcd's `--wal-dir`, and does not indicate another store.
    let has_etcd_data =
        renamed_member(directory).is_some() || directory.join(Name::EtcdMember).is_dir();
    let indicates_other_store =
        |name: &str| OTHER_STORES_NAMES.contains(&name) && !(has_etcd_data && name == "wal");
    other_names.iter().find(|name| indicates_other_store(name))
}

/// Detects a guard file without core's data. This happens if a script backs up only `member`, as it
/// would for etcd, and later copies it into an empty directory.
fn lone_guard(directory: &Path) -> Option<Foreign> {
    let member = directory.join(Name::EtcdMember);
    let is_alone = [Name::Lock, Name::State].iter().all(|name| !directory.join(name).exists());
    if !is_alone || !is_written_by_core(&member) {
        return None;
    }
    let remove = format!("rm {}", shell_quoted(&member.to_string_lossy()));
    let target = shell_quoted(&directory.to_string_lossy());
    Some(Foreign {
        reason: format!(
            "{} was copied here without the data: unlike etcd's directory, this file \
             contains none, so core would start empty",
            member.display()
        ),
        remedy: format!(
            "to restore a snapshot, run `{remove} && metastore-core restore SNAPSHOT \
             --data-dir {target}`; to start empty, run `{remove}`: docs/deploy/scripts.md"
        ),
    })
}

/// Finds etcd's data in a subdirectory that is not named `member`. An operator renames `member`
/// when replacing etcd with core in the same directory.
pub fn renamed_member(directory: &Path) -> Option<PathBuf> {
    let entries = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    entries.filter(|it| !it.ends_with(Name::EtcdMember) && it.join("snap/db").is_file()).min()
}

/// Returns the reason why a new cluster must not be bootstrapped here, if the directory contains a
/// [`renamed_member`]: the restore of etcd's data has failed or was skipped, so the cluster would
/// be empty. Joining an existing cluster is still allowed.
pub fn unconverted_etcd_data(directory: &Path) -> Option<Foreign> {
    let found = renamed_member(directory)?;
    let found = found.display();
    let directory = directory.display();
    Some(Foreign {
        reason: format!("{found} has the data of etcd, and a new cluster would be empty"),
        remedy: format!(
            "on one member, with core stopped, run `metastore-core restore {found} --data-dir \
             {directory} --bump-revision 0`; to begin with an empty store, move it away"
        ),
    })
}

/// Core's admin socket may have any name, so it is recognised by its file type.
fn is_socket(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|it| it.file_type().is_socket())
}
