//! Finds the data of other programs in a data directory.

use std::fmt;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use super::guard::{Change, is_guard};
use super::names::Name;
use crate::words::shell_quoted;

/// Entries by which the data of other stores is known: of etcd's directory `member` and its proxy,
/// RocksDB and LevelDB, PostgreSQL, MySQL, MongoDB, Redis, ZooKeeper, Consul and Kafka.
const OF_STORES: [&str; 14] = [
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

/// Data of another program: what it is, and what to do.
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

/// The data of another program in this directory, or a change by a script for etcd; `None` if core
/// may use the directory. It is an error if the directory does not exist, or if this user may not
/// read it.
pub fn foreign(directory: &Path) -> io::Result<Option<Foreign>> {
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

/// The part of [`foreign`] that still applies once etcd's `member` is renamed for a conversion.
pub fn foreign_entries(directory: &Path) -> io::Result<Option<Foreign>> {
    let mut names = Vec::new();
    for entry in directory.read_dir()? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with('.') && name != "lost+found");
    names.sort();
    let is_own = |name: &&String| Name::own().any(|own| own.as_str() == *name);
    let (own, others): (Vec<_>, Vec<_>) = names.iter().partition(is_own);

    let has_store = |name: &str| {
        let inner = directory.join(name);
        inner.join(Name::Identity).exists()
            || inner.join("member/snap").exists()
            || unconverted(&inner).is_some()
    };
    if let Some(name) = others.iter().find(|name| has_store(name)) {
        let reason = format!("the directory {name} in it has the data of a member");
        let remedy = "set METASTORE_DATA_DIR to that directory, or to a new one".to_owned();
        return Ok(Some(Foreign { reason, remedy }));
    }

    // Core makes `LOCK` first. Without it, a `checkpoint` among other files is not core's to
    // remove.
    let is_shared = !own.iter().any(|name| *name == Name::Lock.as_str())
        && others.iter().any(|name| !is_socket(&directory.join(name)));
    // Beside etcd's data, `wal` is its `--wal-dir`.
    let has_etcds =
        renamed_member(directory).is_some() || directory.join(Name::EtcdMember).is_dir();
    let is_of_store = |name: &str| OF_STORES.contains(&name) && !(has_etcds && name == "wal");
    let of_store = others.iter().find(|name| is_of_store(name));
    let in_the_way =
        own.iter().find(|name| is_shared && name.as_str() != Name::SelfSigned.as_str());
    Ok(of_store.or(in_the_way).map(|name| Foreign {
        reason: format!("{name} belongs to another program"),
        remedy: "METASTORE_DATA_DIR must be a directory of metastore, or a new one".to_owned(),
    }))
}

/// A script has put its backup of `member` into an emptied directory. Core always makes `LOCK`.
fn lone_guard(directory: &Path) -> Option<Foreign> {
    let member = directory.join(Name::EtcdMember);
    let is_alone = [Name::Lock, Name::State].iter().all(|name| !directory.join(name).exists());
    if !is_alone || !is_guard(&member) {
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

/// etcd's directory `member` under another name, as a swap leaves it.
pub fn renamed_member(directory: &Path) -> Option<PathBuf> {
    let entries = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    entries.filter(|it| !it.ends_with(Name::EtcdMember) && it.join("snap/db").is_file()).min()
}

/// A member may join a cluster beside a [`renamed_member`]. It must not bootstrap one: the restore
/// has failed, or was left out.
pub fn unconverted(directory: &Path) -> Option<Foreign> {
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

/// The admin socket may have any name.
fn is_socket(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|it| it.file_type().is_socket())
}
