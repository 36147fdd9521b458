//! Moves a member's data into the subdirectory `set-aside`, so that the member can join the cluster
//! as a new member without deleting that data. The file `REJOIN` requests the move.
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | `REJOIN` is written, with the reason | the data is whole, and the next start decides again |
//! | an older `set-aside`, and then the data, move to `set-aside.part`, entry by entry | the next start moves the rest |
//! | `REJOIN` moves there last | the next start finishes the move |
//! | `set-aside.part` becomes `set-aside` | the directory has no data |
//!
//! Older data thus ends up in `set-aside/set-aside`. It is never deleted to make room, because it
//! may be the only copy of acknowledged writes.
//!
//! If an operator deletes the `REJOIN` in `set-aside`, core can open `set-aside` as a data
//! directory.

use std::fs;
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use metastore_domain::Fault;
use metastore_domain::cluster::start::Rejoin;
use metastore_messages::data_dir::Name;

use super::record::{Record, sync};
use super::stage::Stage;
use crate::disk::faults::io_fault;

/// The entries that contain keys and values.
const DATA: [Name; 2] = [Name::State, Name::Log];

/// Manages `set-aside` in a data directory.
#[derive(Debug, Clone)]
pub struct Aside {
    data_dir: PathBuf,
    /// The subdirectory `set-aside`.
    subdirectory: Stage,
}

impl Aside {
    pub fn of(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), subdirectory: Stage::of(data_dir, Name::SetAside) }
    }

    pub fn path(&self) -> &Path {
        self.subdirectory.path()
    }

    /// Asks the next start to set the data aside. Durable on return.
    pub fn request(&self, reason: Rejoin) -> Result<(), Fault> {
        Record::of(&self.data_dir, Name::Rejoin).write(format!("{}\n", reason.name()))
    }

    pub fn requested(&self) -> Option<Rejoin> {
        read_reason(&Record::of(&self.data_dir, Name::Rejoin))
    }

    /// Moves the data to `set-aside`, together with any data that was set aside earlier. Call this
    /// again after a crash. Durable on return.
    pub fn set_aside(&self) -> Result<(), Fault> {
        let part = Stage::of(&self.data_dir, Name::SettingAside);
        self.subdirectory.refuse_foreign()?;
        // A snapshot that was being received is deleted, and not set aside.
        Stage::of(&self.data_dir, Name::Incoming).remove()?;
        // Once the data is gone, this marker keeps the member from bootstrapping a new cluster.
        Record::of(&self.data_dir, Name::Joining).mark()?;
        part.create()?;
        // This moves each entry of the member's data into `part`, and `REJOIN` last.
        part.swap_out([Name::SetAside].into_iter().chain(Name::of_member()))?;
        let renamed = fs::rename(part.path(), self.path());
        renamed.map_err(|error| io_fault(part.path(), "rename", &error))?;
        sync(&self.data_dir)
    }

    /// Why the newest data in `set-aside` was put there, if that is known.
    pub fn reason(&self) -> Option<Rejoin> {
        read_reason(&self.subdirectory.record(Name::Rejoin))
    }

    /// When the oldest data in `set-aside` was put there. Returns `None` if there is no data.
    pub fn kept_since(&self) -> Option<SystemTime> {
        if let Some(since) = self.older().and_then(|older| older.kept_since()) {
            return Some(since);
        }
        if !DATA.iter().any(|name| self.subdirectory.has(*name)) {
            return None;
        }
        // An operator may have deleted the record, in order to open the data.
        let recorded = self.subdirectory.record(Name::Rejoin).written_at();
        recorded.or_else(|| self.path().metadata().ok()?.modified().ok())
    }

    /// The data that was set aside before the newest.
    fn older(&self) -> Option<Self> {
        self.subdirectory.has(Name::SetAside).then(|| Self::of(self.path()))
    }

    /// Deletes the newest data in `set-aside` if it was put there for this reason, and belongs to
    /// this cluster. Older data is kept.
    pub fn delete_if(&self, reason: Rejoin, cluster_id: u64) -> Result<(), Fault> {
        if self.reason() != Some(reason) || super::cluster_id(self.path()) != Some(cluster_id) {
            return Ok(());
        }
        self.delete_newest()
    }

    fn delete_newest(&self) -> Result<(), Fault> {
        // The data goes first, so that no crash leaves it without the record of why it is there.
        self.subdirectory.discard(&DATA)?;
        if self.kept_since().is_some() { Ok(()) } else { self.delete_all() }
    }

    pub fn delete_all(&self) -> Result<(), Fault> {
        self.subdirectory.remove()
    }

    /// The directories that an operator may have opened: `set-aside`, and the older ones in it.
    pub fn copies(&self) -> impl Iterator<Item = PathBuf> {
        successors(Some(self.clone()), Self::older).map(|it| it.path().to_owned())
    }
}

/// Reads the reason from a `REJOIN` file, or returns `None` if there is no known reason. A crash of
/// an earlier release may have left the file empty. The member then detects the reason again.
fn read_reason(record: &Record) -> Option<Rejoin> {
    let text = record.text()?;
    let all = [Rejoin::Left, Rejoin::Removed, Rejoin::Damaged, Rejoin::Promoted];
    all.into_iter().find(|it| it.name() == text.trim())
}

#[cfg(test)]
mod tests {
    use metastore_messages::data_dir::why_foreign;

    use super::*;
    use crate::store::directory::Directory;

    #[test]
    fn a_crash_after_any_move_still_sets_all_data_aside() {
        let present = ["IDENTITY", "VOLUME", "state", "log"];
        for moved in 0..=present.len() {
            let dir = tempfile::tempdir().unwrap();
            let aside = Aside::of(dir.path());
            let part = dir.path().join("set-aside.part");
            fs::create_dir(&part).unwrap();
            aside.request(Rejoin::Damaged).unwrap();
            for (at, name) in present.iter().enumerate() {
                let parent = if at < moved { part.clone() } else { dir.path().to_owned() };
                fs::write(parent.join(name), name).unwrap();
            }
            assert_eq!(why_foreign(dir.path()).unwrap(), None);
            aside.set_aside().unwrap();
            assert!(present.iter().all(|name| aside.path().join(name).exists()), "{moved}");
            assert_eq!(aside.reason(), Some(Rejoin::Damaged));
            assert_eq!((aside.requested(), part.exists()), (None, false));
            assert_eq!(Directory::take(dir.path()).unwrap().identity().unwrap(), None);
        }
    }

    #[test]
    fn older_data_outlasts_newer_data() {
        let dir = tempfile::tempdir().unwrap();
        let aside = Aside::of(dir.path());
        for reason in [Rejoin::Removed, Rejoin::Left] {
            fs::create_dir_all(dir.path().join("state").join(reason.name())).unwrap();
            aside.request(reason).unwrap();
            aside.set_aside().unwrap();
        }
        assert!(aside.path().join("state/left").exists());
        aside.delete_newest().unwrap();
        assert!(!aside.path().join("state").exists());
        assert!(aside.path().join("set-aside/state/removed").exists());
        assert!(aside.kept_since().is_some());
        aside.delete_all().unwrap();
        assert!(aside.kept_since().is_none() && !aside.path().exists());
    }
}
