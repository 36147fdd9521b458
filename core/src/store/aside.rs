//! Sets a member's data aside, so that its directory can join the cluster as a new member.
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | `REJOIN` is written, with the reason | the data is whole, and the next start decides again |
//! | the data moves to `set-aside.part`, entry by entry | the next start moves the rest |
//! | `REJOIN` follows it | the next start goes on |
//! | `set-aside.part` becomes `set-aside`, in place of an older one | the directory has no data |
//!
//! Without its `REJOIN`, `set-aside` is a data directory that core can open.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use metastore_proto::data_dir::{CHECKPOINTS, CREATING, IDENTITY, JOINING};

use super::directory::{make_mark, remove_mark, sync};
use crate::disk::directories::{create_durably, remove_if_exists};
use crate::disk::faults::io_fault;
use crate::domain::Fault;

const REJOIN: &str = "REJOIN";
const MOVED: [&str; 8] =
    [IDENTITY, CREATING, "VOLUME", "DUPLICATE", "FORCED", "state", "log", REJOIN];

/// Why a member's data is of no more use to its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// It has left the cluster because its pod was scaled away.
    Left,
    /// Another member has removed it. After a forced recovery it may have writes that the cluster
    /// lacks.
    Removed,
    Damaged,
}

impl Reason {
    pub fn name(self) -> &'static str {
        match self {
            Self::Left => "left",
            Self::Removed => "removed",
            Self::Damaged => "damaged",
        }
    }

    /// A file that a crash has left empty gives no reason; the member then finds it again.
    fn read(directory: &Path) -> Option<Self> {
        let text = fs::read_to_string(directory.join(REJOIN)).ok()?;
        [Self::Left, Self::Removed, Self::Damaged].into_iter().find(|it| it.name() == text.trim())
    }
}

/// The places for data that is set aside, in a data directory that this process has locked.
#[derive(Debug, Clone)]
pub struct Aside {
    data_dir: PathBuf,
}

impl Aside {
    pub fn of(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned() }
    }

    pub fn path(&self) -> PathBuf {
        self.data_dir.join("set-aside")
    }

    fn part(&self) -> PathBuf {
        self.data_dir.join("set-aside.part")
    }

    /// Asks the next start to set the data aside. Durable on return.
    pub fn request(&self, reason: Reason) -> Result<(), Fault> {
        let path = self.data_dir.join(REJOIN);
        let written = fs::File::create(&path).and_then(|mut file| {
            writeln!(file, "{}", reason.name())?;
            file.sync_all()
        });
        written.map_err(|error| io_fault(&path, "write", &error))?;
        sync(&self.data_dir)
    }

    pub fn requested(&self) -> Option<Reason> {
        Reason::read(&self.data_dir)
    }

    pub fn withdraw(&self) -> Result<(), Fault> {
        remove_mark(&self.data_dir, REJOIN)
    }

    /// Whether a crash has interrupted [`Self::set_aside`], which must then be called again.
    pub fn is_unfinished(&self) -> bool {
        self.part().exists()
    }

    /// Leaves the directory without data. Durable on return.
    pub fn set_aside(&self) -> Result<(), Fault> {
        let part = self.part();
        // First, because a full disk may have no space for a directory.
        for name in [self.path(), self.data_dir.join("incoming"), self.data_dir.join(CHECKPOINTS)] {
            remove_if_exists(&name)?;
        }
        make_mark(&self.data_dir, JOINING)?;
        create_durably(&part).map_err(|error| io_fault(&part, "create", &error))?;
        for name in MOVED {
            let from = self.data_dir.join(name);
            match fs::rename(&from, part.join(name)) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(io_fault(&from, "rename", &error));
                }
                _ => {}
            }
        }
        sync(&part)?;
        sync(&self.data_dir)?;
        fs::rename(&part, self.path()).map_err(|error| io_fault(&part, "rename", &error))?;
        sync(&self.data_dir)
    }

    /// Why and when the data in `set-aside` was put there. `None`: there is none.
    pub fn kept(&self) -> Option<(Option<Reason>, SystemTime)> {
        let at = fs::metadata(self.path().join(REJOIN)).ok()?.modified().ok()?;
        Some((Reason::read(&self.path()), at))
    }

    /// Deletes the data, and keeps the record of why and when it was set aside. Returns whether
    /// there was any.
    pub fn free_space(&self) -> Result<bool, Fault> {
        let large = ["state", "log"].map(|name| self.path().join(name));
        let is_there = large.iter().any(|path| path.exists());
        large.iter().try_for_each(|path| remove_if_exists(path)).map(|()| is_there)
    }

    pub fn delete(&self) -> Result<(), Fault> {
        remove_if_exists(&self.path())
    }
}

#[cfg(test)]
mod tests {
    use metastore_proto::data_dir::foreign;

    use super::*;
    use crate::store::directory::Directory;

    #[test]
    fn a_crash_after_any_move_still_sets_all_data_aside() {
        let present = [IDENTITY, "VOLUME", "state", "log"];
        for moved in 0..=present.len() {
            let dir = tempfile::tempdir().unwrap();
            let aside = Aside::of(dir.path());
            fs::create_dir(aside.part()).unwrap();
            aside.request(Reason::Damaged).unwrap();
            for (at, name) in present.iter().enumerate() {
                let parent = if at < moved { aside.part() } else { dir.path().to_owned() };
                fs::write(parent.join(name), name).unwrap();
            }
            assert!(aside.is_unfinished());
            assert_eq!(foreign(dir.path()).unwrap(), None);
            aside.set_aside().unwrap();
            assert!(present.iter().all(|name| aside.path().join(name).exists()), "{moved}");
            assert_eq!(aside.kept().unwrap().0, Some(Reason::Damaged));
            assert_eq!((aside.requested(), aside.is_unfinished()), (None, false));
            assert_eq!(Directory::take(dir.path()).unwrap().identity().unwrap(), None);
        }
    }
}
