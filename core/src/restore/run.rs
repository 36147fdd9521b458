//! Runs a restore: checks the target directory, loads the source into it, and gives it the identity
//! of a new cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use metastore_domain::role::Standby;
use metastore_domain::{Fault, Machine};

use super::backup;
use super::progress::Progress;
use super::renew::{EPOCH_MS, first_unused_revision, random_id, renew};
use super::request::{Request, RestoreSource, Restored};
use super::scratch::Scratch;
use super::sources::{self, Loaded, Origin, Purpose};
use crate::disk::ballast::Ballast;
use crate::disk::private;
use crate::raft::LogPosition;
use crate::raft::log::files::FileLog;
use crate::replica::FIRST_BASE;
use crate::store::columns::FORMAT;
use crate::store::directory::{
    Directory, Identity, Name, Record, Stage, identity_of_any_format, sync,
};

/// Restores the source into `data_dir`, as the only member of a new cluster. The member gets its
/// name and its URLs at its first start. If the source is refused, `data_dir` is left unchanged.
/// This function blocks.
pub fn run(
    request: &Request,
    data_dir: &Path,
    progress: &dyn Fn(Progress),
) -> Result<Restored, Fault> {
    if request.follows && !RestoreSource::is_running(&request.source.location) {
        return Err(Fault::setting(
            "--follow requires a running source; give its client URL, such as https://host:2379",
        ));
    }
    sources::refuse_inside(&request.source, data_dir)?;
    if data_dir.metadata().is_ok_and(|it| !it.is_dir()) {
        return Err(Fault::in_use(format!(
            "{}: it is a file, which a restore never replaces; name an empty directory",
            data_dir.display()
        )));
    }
    let lock = data_dir.join(Name::Lock);
    let had_directory = data_dir.exists();
    let had_lock = lock.exists();
    let directory = Directory::take(data_dir)?;
    let restored = run_in(request, &directory, progress);
    if restored.is_err() {
        // Removes what `Directory::take` has created. Errors are ignored, because leftovers are
        // harmless.
        if !had_lock {
            drop(std::fs::remove_file(&lock));
        }
        if !had_directory {
            drop(std::fs::remove_dir(data_dir));
        }
    }
    restored
}

/// Like [`run`], but for a caller that has already locked the directory.
pub fn run_in(
    request: &Request,
    directory: &Directory,
    progress: &dyn Fn(Progress),
) -> Result<Restored, Fault> {
    let target = Target::begin(directory)?;
    let scratch = Scratch { path: &target.scratch(), progress };
    let cluster_id = random_id();
    let member_id = random_id();
    let identity = Identity { format: FORMAT, cluster_id, member_id, name: String::new() };
    match write_rows(request, &identity, scratch) {
        Ok(restored) => target.finish(&identity, restored.etcd_members).map(|()| restored),
        Err(fault) => {
            target.abandon();
            Err(fault)
        }
    }
}

/// Loads the source into `scratch`, bumps the revision, and replaces the member list. The store is
/// closed on return.
fn write_rows(
    request: &Request,
    identity: &Identity,
    scratch: Scratch<'_>,
) -> Result<Restored, Fault> {
    let purpose = match request.bump_revision {
        _ if request.follows => Purpose::Standby,
        Some(0) => Purpose::History,
        _ => Purpose::LiveKeys,
    };
    let Loaded { store, origin, mut warnings } = sources::load(&request.source, purpose, scratch)?;
    let Origin { unix_ms, cluster_id: source_cluster_id, bump: source_bump, etcd_members, .. } =
        origin;
    // If the source is itself a standby, `renew` promotes the copy, unless the request makes it a
    // standby again.
    let Machine { revision: source_revision, standby: promoted, .. } = store.recover()?.machine;

    let now_ms = crate::clock::unix_ms();
    let bump = match request.bump_revision {
        _ if request.follows => 0,
        Some(bump) => bump,
        None => {
            // Only a backup has a time. The backups of earlier restores may lie beside it, and the
            // new revision must exceed their revisions too.
            let is_backup = unix_ms.is_some();
            let in_backups = if is_backup {
                highest_stored_revision(request, scratch, &mut warnings)
            } else {
                0
            };
            warnings.extend(wrong_clock_warning(now_ms));
            first_unused_revision(source_revision.max(in_backups), now_ms) - source_revision
        }
    };
    if promoted.is_some() && bump == 0 {
        warnings.push(
            "without a bump, the new cluster reuses any revision that the standby's source made \
             and the standby missed; clients that saw one must restart"
                .to_owned(),
        );
    }

    let standby = match source_cluster_id {
        Some(id) if request.follows => Some(Standby { source_bump, ..Standby::of(id) }),
        Some(_) | None => None,
    };
    let machine = renew(&store, identity.member_id, standby, bump, now_ms)?;
    Ok(Restored {
        cluster_id: identity.cluster_id,
        source_revision,
        unix_ms,
        revision: machine.revision,
        keys: machine.totals.live_rows,
        leases: machine.leases.iter().count(),
        users: machine.auth.tables.users().count(),
        promoted,
        etcd_members: etcd_members.max(1),
        warnings,
    })
}

fn wrong_clock_warning(now_ms: i64) -> Option<String> {
    let warning = "the clock of this host is wrong, so this restore may use the revisions of an \
                   earlier one; set the clock and restore again, or restart all clients";
    (now_ms < EPOCH_MS).then(|| warning.to_owned())
}

/// The highest revision in the backups at the source. If that cannot be read, adds a warning and
/// returns 0.
fn highest_stored_revision(
    request: &Request,
    scratch: Scratch<'_>,
    warnings: &mut Vec<String>,
) -> i64 {
    backup::highest_revision(&request.source.location, scratch.progress).unwrap_or_else(|fault| {
        warnings.push(format!(
            "the revisions of earlier restores cannot be read, so only this host's clock keeps \
             them from being used again: {fault}"
        ));
        0
    })
}

/// The data directory that a restore fills. The table shows what a crash after each step leads to.
///
/// | step | after a crash that follows it |
/// |---|---|
/// | `restoring/` is made, and the rows are written to `restoring/state` | core refuses to start, and the same restore begins again |
/// | the rows move to `state/`, and an empty log is made | the same |
/// | `IDENTITY` is written | the restore is complete; the first start removes `restoring/` |
pub(super) struct Target<'d> {
    directory: &'d Directory,
    stage: Stage,
    /// `restoring/` existed already, because an earlier restore did not finish.
    was_unfinished: bool,
}

impl<'d> Target<'d> {
    /// Refuses a directory with data, and removes what an earlier attempt has left.
    pub(super) fn begin(directory: &'d Directory) -> Result<Self, Fault> {
        if identity_of_any_format(directory.path())?.is_some() {
            return Err(Fault::in_use(format!(
                "{}: it has data, which a restore never replaces; move it away, or name an empty \
                 directory",
                directory.path().display()
            )));
        }
        let stage = directory.stage(Name::Restoring);
        stage.refuse_foreign()?;
        let target = Self { directory, was_unfinished: stage.exists(), stage };
        target.stage.create()?;
        private::tighten(directory.path());
        target.clear()?;
        directory.discard_unfinished()?;
        directory.stage(Name::Incoming).remove()?;
        Ok(target)
    }

    /// The directory for the rows, and for files that are downloaded or unpacked. The name of each
    /// such file must be listed in [`Name::staged`], so that `clear` removes it.
    pub(super) fn scratch(&self) -> PathBuf {
        self.stage.path().to_owned()
    }

    /// Empties `restoring/`, which itself must stay: it keeps core from starting.
    fn clear(&self) -> Result<(), Fault> {
        self.stage.discard(&Name::Restoring.staged())
    }

    /// Undoes [`Self::begin`] after a failed restore. Errors are ignored, because the caller
    /// reports the fault that ended the restore.
    fn abandon(self) {
        if self.was_unfinished {
            // `restoring/` stays, so that core still refuses to start on this directory.
            drop(self.clear());
        } else {
            drop(self.stage.remove());
        }
    }

    /// Makes the closed store in `restoring/state` the data of the member `identity`.
    pub(super) fn finish(self, identity: &Identity, etcd_members: usize) -> Result<(), Fault> {
        let directory = self.directory;
        let path = self.directory.path();
        // This record marks the data as restored, and contains the size of the etcd cluster.
        Record::of(&self.stage.path().join(Name::State), Name::Restored)
            .write_number(u32::try_from(etcd_members).unwrap_or(u32::MAX))?;
        // Any records of an earlier bootstrap or join in this directory concern another cluster.
        directory.record(Name::Volume).remove()?;
        directory.record(Name::Joining).remove()?;
        directory.begin()?;
        self.stage.swap_in([Name::State])?;
        let base = LogPosition { index: FIRST_BASE.index, term: FIRST_BASE.term };
        FileLog::create(&directory.log(), base, Arc::new(Ballast::new(path, 0)))?;
        sync(path)?;
        directory.finish(identity)?;
        private::tighten(path);
        self.stage.remove()
    }
}
