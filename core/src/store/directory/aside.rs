//! Moves a member's data into the subdirectory `set-aside`, so that the member can join the cluster
//! as a new member without deleting that data. The file `REJOIN` requests the move.
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | `REJOIN` is written, with the reason | the data is whole, and the next start decides again |
//! | an older `set-aside` is deleted | the data is whole, and `REJOIN` is still there |
//! | the data moves to `set-aside.part`, entry by entry | the next start moves the rest |
//! | `REJOIN` moves there last | the next start finishes the move |
//! | `set-aside.part` becomes `set-aside` | the directory has no data |
//!
//! If an operator deletes the `REJOIN` in `set-aside`, core can open `set-aside` as a data
//! directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use metastore_domain::Fault;
use metastore_domain::cluster::start::Rejoin;
use metastore_messages::data_dir::Name;

use super::record::{Record, sync};
use super::stage::Stage;
use crate::disk::faults::io_fault;

/// Manages `set-aside` in a data directory that this process has locked.
#[derive(Debug, Clone)]
pub struct Aside {
    data_dir: PathBuf,
    /// The subdirectory `set-aside`.
    subdirectory: Stage,
}

/// Why and when the data in `set-aside` was put there.
#[derive(Debug, Clone, Copy)]
pub struct KeptData {
    pub reason: Option<Rejoin>,
    pub at: SystemTime,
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

    /// Moves the data to `set-aside`, and deletes any data that was set aside earlier. Call this
    /// again after a crash. Durable on return.
    pub fn set_aside(&self) -> Result<(), Fault> {
        let part = Stage::of(&self.data_dir, Name::SettingAside);
        self.subdirectory.refuse_foreign()?;
        // Older data is deleted first, because a full disk may have no space for a new directory.
        self.subdirectory.remove()?;
        // A snapshot that was being received is deleted, and not set aside.
        Stage::of(&self.data_dir, Name::Incoming).remove()?;
        // Once the data is gone, this marker keeps the member from bootstrapping a new cluster.
        Record::of(&self.data_dir, Name::Joining).mark()?;
        part.create()?;
        // This moves each entry of the member's data into `part`, and `REJOIN` last.
        part.swap_out(Name::of_member())?;
        let renamed = fs::rename(part.path(), self.path());
        renamed.map_err(|error| io_fault(part.path(), "rename", &error))?;
        sync(&self.data_dir)
    }

    /// Returns `None` if no data is set aside.
    pub fn kept(&self) -> Option<KeptData> {
        let record = self.subdirectory.record(Name::Rejoin);
        let reason = read_reason(&record);
        let at = record.written_at()?;
        Some(KeptData { reason, at })
    }

    /// Deletes the data that was set aside, but keeps the record of why and when. Returns whether
    /// there was any such data.
    pub fn free_space(&self) -> Result<bool, Fault> {
        let large = [Name::State, Name::Log];
        let is_there = large.iter().any(|name| self.subdirectory.has(*name));
        self.subdirectory.discard(&large)?;
        Ok(is_there)
    }

    pub fn delete(&self) -> Result<(), Fault> {
        self.subdirectory.remove()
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
            assert_eq!(aside.kept().unwrap().reason, Some(Rejoin::Damaged));
            assert_eq!((aside.requested(), part.exists()), (None, false));
            assert_eq!(Directory::take(dir.path()).unwrap().identity().unwrap(), None);
        }
    }
}
