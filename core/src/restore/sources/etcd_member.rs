//! Loads the data directory of a stopped etcd into a store, without modifying that directory.
//!
//! etcd commits its database every 100 ms, and after a crash it replays its write-ahead log. This
//! program replays only the revocations of leases. It therefore refuses a database that lacks any
//! other change that etcd may have acknowledged. To find out, it *reconciles* the imported store
//! with the *tail* of the log, which consists of the entries after the database's last one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use metastore_domain::Fault;

use super::etcd_requests::{Completeness, Revocations, always_changes, reconcile};
use super::loaded::{Loaded, Origin, OriginKind, Purpose};
use super::snapshot;
use crate::restore::scratch::{Scratch, open_stopped, unreadable};
use crate::store::etcd::read::wal::{Entry, Tail};
use crate::store::etcd::read::{Bolt, Contents, Description, members};

const DATABASE: &str = "snap/db";
/// At most this many bytes of a `*.snap` file are read. Such a file is small unless it contains
/// keys of the v2 API.
const SNAP_BYTES_MAX: u64 = 64 << 20;
/// Tells the operator how to obtain a database that contains every write.
const CLEAN_COPY_ADVICE: &str = "start etcd on this directory (if you have renamed `member`, \
    rename it back first, or etcd starts empty) and on a majority of its members, and then either \
    save a snapshot with `etcdctl snapshot save`, or stop its clients and stop it with SIGTERM";

/// Where a member keeps its files.
#[derive(Clone, Copy)]
pub(super) struct Files<'f> {
    /// The directory `member`.
    pub member: &'f Path,
    /// etcd's `--wal-dir`, or else `wal` in `member`.
    pub log: &'f Path,
}

/// Returns etcd's directory `member`, if `path` is that directory or its parent.
pub(super) fn find(path: &Path) -> Option<PathBuf> {
    let member = path.join("member");
    // An unreadable `member` counts, so that the error is about the permission.
    if member.is_dir() {
        Some(member)
    } else {
        path.join(DATABASE).exists().then(|| path.to_owned())
    }
}

/// Imports etcd's database into a new store in `scratch`. The result contains a warning if other
/// members may have later writes.
pub(super) fn load(
    files: Files<'_>,
    purpose: Purpose,
    scratch: Scratch<'_>,
) -> Result<Loaded, Fault> {
    let member = files.member;
    let path = member.join(DATABASE);
    let file = open_stopped(&path, "etcd")?;
    let len = file.metadata().map_err(|error| unreadable(&path, &error))?.len();
    let bolt = Bolt::open(&file, len, &path.display().to_string())?;
    // The database has the format of a snapshot, and is checked and imported like one.
    let contents = snapshot::check(&bolt, scratch)?;
    if purpose == Purpose::Inspection {
        return load_for_inspection(files, &bolt, &contents, scratch);
    }

    let applied = contents.applied_index;
    let tail = read_log(files.log, applied)?;
    let last = highest_acknowledged_index(member, &tail)?;
    let incomplete_database = || {
        Fault::corrupt(format!(
            "{}: etcd's log has entries up to {last}, and its db ends with entry {applied}, so \
             writes would be lost; {CLEAN_COPY_ADVICE}. etcd 3.4 also leaves such entries after a \
             refused request: make one successful put before you stop it",
            member.display()
        ))
    };
    let entries = entries_to_reconcile(&tail, applied, last).ok_or_else(incomplete_database)?;
    let store = snapshot::write(&bolt, &contents, purpose, scratch)?;
    let completeness = reconcile(entries, &store, contents.compacted, Revocations::Apply)?;
    if completeness == Completeness::LacksChanges {
        return Err(incomplete_database());
    }

    let etcd_members = count_members(files, &contents, &tail);
    let revision = store.recover()?.machine.revision;
    let mut warnings = Vec::new();
    if etcd_members > 1 {
        warnings.push(format!(
            "{} is one of {} members, and has revision {}; a member that stopped before the others \
             lacks their last writes. Unless this one stopped last, restore the others into \
             temporary directories, and use the member with the highest revision",
            member.display(),
            etcd_members,
            revision
        ));
    }
    let origin = Origin { etcd_members, ..OriginKind::EtcdDirectory.into() };
    Ok(Loaded { store, origin, warnings })
}

/// The size of the member's cluster, with the member itself even if it was removed.
fn count_members(files: Files<'_>, contents: &Contents, tail: &Tail) -> usize {
    let mut member_ids = contents.members.clone();
    // The database may list stale members, for example after a restore with etcdctl 3.4, so they
    // are checked against Raft's files. etcd 3.6, which writes a storage version, removes the stale
    // rows itself.
    if member_ids.len() > 1
        && !contents.has_storage_version
        && let Some(known) = known_to_raft(files)
    {
        member_ids.retain(|id| known.contains(id));
    }
    member_ids.extend(tail.added.difference(&tail.removed));
    // The log also records the ids of the member that wrote it.
    if let Some(own_ids) = tail.ids {
        member_ids.insert(own_ids.member);
    }
    member_ids.len()
}

/// Returns the members in the newest Raft snapshot, and those that the log adds after it. Returns
/// `None` if a file cannot be read, or if the log does not continue the snapshot.
fn known_to_raft(files: Files<'_>) -> Option<BTreeSet<u64>> {
    let snapshots = indexed_files(&files.member.join("snap"), ".snap").ok()?;
    let (newest, _index) = snapshots.last()?;
    let mut bytes = Vec::new();
    File::open(newest).ok()?.take(SNAP_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let (index, mut ids) = members::in_snap_file(bytes.into())?;
    let log = read_log(files.log, index).ok()?;
    // `entries` stops at a gap, so it is empty if the entry after the snapshot is missing.
    let ends_with_snapshot = log.last <= index;
    let log_continues_snapshot = ends_with_snapshot || !log.entries.is_empty();
    ids.extend(log.added);
    log_continues_snapshot.then_some(ids)
}

/// Imports the database even if the log is ahead of it or cannot be read, and warns in those cases.
fn load_for_inspection(
    files: Files<'_>,
    bolt: &Bolt<'_>,
    contents: &Contents,
    scratch: Scratch<'_>,
) -> Result<Loaded, Fault> {
    let description = Description::read(bolt)?;
    let store = snapshot::write(bolt, contents, Purpose::Inspection, scratch)?;
    let applied = contents.applied_index;
    let tail = read_log(files.log, applied).ok();
    let entries = tail.as_ref().and_then(|tail| {
        let last = highest_acknowledged_index(files.member, tail).ok()?;
        entries_to_reconcile(tail, applied, last)
    });
    let completeness = match entries {
        Some(entries) => reconcile(entries, &store, contents.compacted, Revocations::Report)?,
        None => Completeness::LacksChanges,
    };
    let mut warnings = Vec::new();
    if completeness == Completeness::LacksChanges {
        warnings
            .push("only etcd's database is shown, and its log may contain later writes".to_owned());
    }
    let ids = tail.and_then(|it| it.ids);
    let cluster_id = ids.map(|it| it.cluster);
    let member_id = ids.map(|it| it.member);
    let origin = Origin {
        cluster_id,
        member_id,
        etcd: Some(description),
        ..OriginKind::EtcdDirectory.into()
    };
    Ok(Loaded { store, origin, warnings })
}

/// Returns the highest index that etcd may have acknowledged. etcd acknowledges a write before its
/// log records the commit, so entries beyond the recorded commit index count too.
fn highest_acknowledged_index(member: &Path, tail: &Tail) -> Result<u64, Fault> {
    let snapshot_index = newest_snapshot_index(&member.join("snap"))?;
    Ok(tail.commit.max(tail.last).max(snapshot_index))
}

/// Returns the entries after `applied`, up to `last`. Returns `None` if one of them is missing or
/// is certain to change data, because the database is then incomplete.
fn entries_to_reconcile(tail: &Tail, applied: u64, last: u64) -> Option<&[Entry]> {
    let count = usize::try_from(last.saturating_sub(applied)).ok()?;
    let entries = tail.entries.get(..count)?;
    if entries.iter().any(always_changes) { None } else { Some(entries) }
}

/// Reads the entries after the index `applied` from the write-ahead log in `directory`.
fn read_log(directory: &Path, applied: u64) -> Result<Tail, Fault> {
    let files = if directory.exists() { indexed_files(directory, ".wal")? } else { Vec::new() };
    if files.is_empty() {
        return Err(Fault::corrupt(format!(
            "{}: etcd's log is missing, so its db may lack writes; if etcd has a --wal-dir, give \
             `restore` the same option. Otherwise, restore a snapshot",
            directory.display()
        )));
    }
    // The name of each file contains the index of its first entry.
    let first = files.iter().rposition(|(_, index)| *index <= applied).unwrap_or(0);
    let mut tail = Tail::after(applied);
    for (at, (path, _)) in files.iter().enumerate().skip(first) {
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        let is_last_file = at + 1 == files.len();
        tail.read(&mut BufReader::new(file), is_last_file).map_err(|what| {
            Fault::corrupt(format!(
                "{}: {what}; use the directory of another member, or a snapshot",
                path.display()
            ))
        })?;
    }
    Ok(tail)
}

/// Returns the index of the newest snapshot that the member has made or received. The entries up to
/// that index are committed.
fn newest_snapshot_index(directory: &Path) -> Result<u64, Fault> {
    let files =
        [indexed_files(directory, ".snap")?, indexed_files(directory, ".snap.db")?].concat();
    Ok(files.into_iter().map(|(_, index)| index).max().unwrap_or(0))
}

/// The files whose names end with a hexadecimal index and `suffix`, in the order of their names.
fn indexed_files(directory: &Path, suffix: &str) -> Result<Vec<(PathBuf, u64)>, Fault> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(|error| unreadable(directory, &error))? {
        let entry = entry.map_err(|error| unreadable(directory, &error))?;
        let name = entry.file_name();
        let index = name.to_str().and_then(|it| it.strip_suffix(suffix)?.rsplit('-').next());
        let index = index.and_then(|it| u64::from_str_radix(it, 16).ok());
        if let Some(index) = index {
            files.push((entry.path(), index));
        }
    }
    files.sort();
    Ok(files)
}
