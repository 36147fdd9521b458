//! Prepares the data directory for a restore, and moves the restored store into place.

use std::path::PathBuf;
use std::sync::Arc;

use metastore_domain::Fault;

use crate::disk::ballast::Ballast;
use crate::disk::private;
use crate::raft::LogPosition;
use crate::raft::log::files::FileLog;
use crate::replica::FIRST_BASE;
use crate::store::directory::{
    Directory, Identity, Name, Record, Stage, identity_of_any_format, sync,
};

/// The data directory that a restore fills. The table shows what a crash after each step leads to.
///
/// | step | after a crash that follows it |
/// |---|---|
/// | `restoring/` is made, and the rows are written to `restoring/state` | core refuses to start, and the same restore begins again |
/// | the rows move to `state/`, and an empty log is made | the same |
/// | `IDENTITY` is written | the restore is complete; the first start removes `restoring/` |
pub(super) struct Target<'d> {
    directory: &'d Directory,
    /// The subdirectory `restoring/`.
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
        // Earlier attempts may have left files in `restoring/`, an unfinished `state/` and `log/`,
        // and a snapshot in `incoming/`.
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
    pub(super) fn abandon(self) {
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
        // From here until `directory.finish`, the directory is marked as being created.
        directory.begin()?;
        self.stage.swap_in([Name::State])?;
        // The empty log begins where the log of every new cluster begins. No disk space is reserved
        // as ballast here.
        let base = LogPosition { index: FIRST_BASE.index, term: FIRST_BASE.term };
        let ballast_bytes = 0;
        FileLog::create(&directory.log(), base, Arc::new(Ballast::new(path, ballast_bytes)))?;
        sync(path)?;
        directory.finish(identity)?;
        private::tighten(path);
        self.stage.remove()
    }
}
