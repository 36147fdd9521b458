//! Loads the data directory of a stopped metastore as the source of a restore.
//!
//! Opening a store or a log repairs and rewrites files. So both are copied first, and the entries
//! that the rows lack are applied to the copy.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use metastore_domain::{Fault, FaultKind};
use metastore_messages::data_dir::etcd_members;

use super::loaded::{Loaded, Origin, OriginKind};
use crate::disk::ballast::Ballast;
use crate::disk::faults::{damaged, io_fault};
use crate::disk::volume::check_space;
use crate::raft::log::files::FileLog;
use crate::raft::{Committed, LogEntry, LogStart, LogStore, members};
use crate::replica::Replay;
use crate::restore::progress::Stage;
use crate::restore::scratch::{Scratch, open_stopped, unreadable};
use crate::store::Store;
use crate::store::columns::{FORMAT, FORMAT_COMPRESSED_LOG};
use crate::store::directory::{self, Identity, Name};
use crate::store::snapshot::{Incoming, origin};

/// Bytes of the log that are applied at once.
const READ_BYTES: u64 = 16 << 20;

/// Whether `path` is a data directory of metastore.
pub(super) fn is_at(path: &Path) -> bool {
    path.join(Name::Identity).exists()
}

/// Copies the store and the log into `scratch`, and replays the log there. The result contains a
/// warning if entries were applied that are not known to be committed.
pub(super) fn load(path: &Path, scratch: Scratch<'_>) -> Result<Loaded, Fault> {
    let lock = path.join(Name::Lock);
    // The lock keeps core from starting until this function returns.
    let locked = lock.exists().then(|| open_stopped(&lock, "core")).transpose();
    let _lock = locked.map_err(|fault| match fault.kind {
        FaultKind::InUse => Fault { kind: FaultKind::CoreIsRunning, ..fault },
        _ => fault,
    })?;
    let Identity { cluster_id, member_id, .. } = read_identity(path)?;

    let log_copy = scratch.path.join(Name::Log);
    copy_directory(&path.join(Name::State), &scratch.state(), scratch)?;
    copy_directory(&path.join(Name::Log), &log_copy, scratch)?;
    // The copy does not keep the record that its data came from the snapshot of another member.
    origin::remove(&scratch.state());
    let store = scratch.open_store()?;
    store.engine().verify()?;
    let mut log = FileLog::open(&log_copy, Arc::new(Ballast::new(scratch.path, 0)))?;
    let uncertain = replay_log(&store, &mut log, member_id)?;

    let mut warnings = Vec::new();
    if uncertain > 0 {
        warnings.push(format!(
            "the last {uncertain} entries of the log were not known to be committed, and are \
             applied too; if other members ran longer, use the one that stopped last"
        ));
    }
    let origin = Origin {
        cluster_id: Some(cluster_id),
        member_id: Some(member_id),
        etcd_members: etcd_members(path),
        ..OriginKind::Directory.into()
    };
    Ok(Loaded { store, origin, warnings })
}

/// Reads the identity of the directory. Fails if the data has another format, or if the member was
/// about to replace its data with a snapshot.
fn read_identity(path: &Path) -> Result<Identity, Fault> {
    let name = path.display();
    let identity = directory::identity_of_any_format(path).ok().flatten();
    let identity = identity.ok_or_else(|| damaged(format!("{name}: IDENTITY cannot be read")))?;
    if ![FORMAT, FORMAT_COMPRESSED_LOG].contains(&identity.format) {
        return Err(Fault::corrupt(format!(
            "{name}: the data has format {}, and this version reads {FORMAT}; start and stop the \
             newer of the two versions on it, and use that version",
            identity.format
        )));
    }
    let markers = [Name::Differs, Name::Diverged, Name::Damaged, Name::Complete];
    if markers.into_iter().any(|marker| Incoming::of(path).stage.has(marker)) {
        return Err(Fault::corrupt(format!(
            "{name}: this member was replacing its data with a snapshot; use another member"
        )));
    }
    Ok(identity)
}

/// Copies the files of a directory, except spare log segments. RocksDB's tables never change, so
/// they are hard-linked where the file system allows that.
fn copy_directory(from: &Path, to: &Path, scratch: Scratch<'_>) -> Result<(), Fault> {
    fs::create_dir(to).map_err(|error| io_fault(to, "create", &error))?;
    let mut files = Vec::new();
    for entry in fs::read_dir(from).map_err(|error| unreadable(from, &error))? {
        let entry = entry.map_err(|error| unreadable(from, &error))?;
        let path = entry.path();
        let copy = to.join(entry.file_name());
        let kind = path.extension().unwrap_or_default();
        if kind == "spare" {
            continue;
        }
        if kind == "sst" {
            let linked = fs::hard_link(&path, &copy);
            if linked.is_ok() {
                continue;
            }
        }
        let bytes = entry.metadata().map_err(|error| unreadable(&path, &error))?.len();
        files.push((path, copy, bytes));
    }

    let mut done = 0;
    let total = files.iter().map(|(.., bytes)| bytes).sum();
    check_space(scratch.path, total)?;
    for (path, copy, bytes) in files {
        let mut file = fs::File::open(&path).map_err(|error| unreadable(&path, &error))?;
        let copied = fs::File::create_new(&copy).and_then(|mut copy| {
            std::io::copy(&mut file, &mut copy)?;
            copy.sync_all()
        });
        copied.map_err(|error| io_fault(&copy, "write", &error))?;
        done += bytes;
        scratch.report(Stage::Copying, done, total);
    }
    Ok(())
}

/// Applies all entries that the store lacks, even beyond the recorded commit index, because a write
/// is acknowledged before the log records its commit. Returns the number of applied entries that
/// may be uncommitted, and that another leader may therefore have replaced.
fn replay_log(store: &Store, log: &mut FileLog, member: u64) -> Result<u64, Fault> {
    let LogStart { hard_state, terms } = log.load()?;
    let mut replay = Replay::open(store)?;
    let last = terms.last().index;
    if replay.applied().index < terms.base().index {
        return Err(damaged("the raft log does not continue the data of this member"));
    }
    let commit = hard_state.commit.max(replay.applied().index);
    while replay.applied().index < last {
        let entries = log.read(replay.applied().index + 1, last + 1, READ_BYTES)?;
        replay.apply(entries.into_iter().map(committed).collect::<Result<_, _>>()?)?;
    }
    let voters = replay.machine().membership.roles().voters;
    let votes_alone = voters == [member];
    // The entries of a standby are committed at its source.
    let is_certain = votes_alone || replay.machine().standby.is_some();
    Ok(if is_certain { 0 } else { last.saturating_sub(commit) })
}

/// Converts a log entry for the replay. Kind 0 is a normal entry, and any other kind is a
/// membership change.
fn committed(LogEntry { index, term, kind, data }: LogEntry) -> Result<Committed, Fault> {
    let payload = if kind == 0 { data } else { members::payload(index, &data)? };
    Ok(Committed { index, term, payload })
}
