//! The directory that a restore fills, and what a crash leaves of it.
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | `restoring/` is made, and the rows are written to `restoring/state` | core refuses to start, and the same restore begins again |
//! | they move to `state/`, and an empty log is made | the same |
//! | `IDENTITY` is written | the restore is complete; the first start removes `restoring/` |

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

pub(super) struct Target<'d> {
    directory: &'d Directory,
    stage: Stage,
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

    /// For the rows, and for files that are downloaded or unpacked. Each needs its name in
    /// [`Name::staged`].
    pub(super) fn scratch(&self) -> PathBuf {
        self.stage.path().to_owned()
    }

    /// Empties `restoring/`, which itself must stay: it keeps core from starting.
    fn clear(&self) -> Result<(), Fault> {
        self.stage.discard(&Name::Restoring.staged())
    }

    /// Leaves the directory as [`Self::begin`] has found it, as far as the disk allows. The fault
    /// that has ended the restore is the one to report.
    pub(super) fn abandon(self) {
        drop(if self.was_unfinished { self.clear() } else { self.stage.remove() });
    }

    /// Makes the closed store in `restoring/state` the data of the member `identity`.
    pub(super) fn finish(self, identity: &Identity, etcd_members: usize) -> Result<(), Fault> {
        let (directory, path) = (self.directory, self.directory.path());
        Record::of(&self.stage.path().join(Name::State), Name::Restored)
            .write_number(u32::try_from(etcd_members).unwrap_or(u32::MAX))?;
        // What this directory has agreed on, or has learnt, was about another cluster.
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
