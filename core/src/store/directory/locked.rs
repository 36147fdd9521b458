//! Locks the data directory, after checking that it does not belong to another program. The holder
//! of the lock creates the data, and writes the two files that identify it: `IDENTITY` names the
//! member that the data belongs to, and `VOLUME` contains the directory's [`Incarnation`].

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};

use metastore_domain::Fault;
use metastore_messages::data_dir::{self, Name};
use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::guard;
use super::identity_file::{
    Identity, encode_identity, has_identity, identity, identity_of_any_format,
};
use super::incarnation::{Incarnation, read_incarnation};
use super::record::Record;
use super::stage::Stage;
use crate::disk::directories::{create_durably, remove_if_exists};
use crate::disk::faults::{directory_fault, io_fault};

/// A locked data directory. Dropping the value releases the lock.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: File,
}

/// Locks a data directory until the returned file is dropped.
pub fn lock(path: &Path) -> Result<File, Fault> {
    let lock_path = path.join(Name::Lock);
    let lock = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&lock_path)
        .map_err(|error| io_fault(&lock_path, "write", &error))?;
    match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::WOULDBLOCK) => {
            let path = path.display();
            return Err(Fault::in_use(format!(
                "{path}: another process uses this data directory; stop it, or set \
                     METASTORE_DATA_DIR to another directory"
            )));
        }
        // Any other error is fatal too. On a network file system without locks, two processes
        // could write the same data.
        locked => locked.map_err(|error| io_fault(&lock_path, "lock", &error.into()))?,
    }
    Ok(lock)
}

impl Directory {
    /// Creates the directory if it does not exist, and locks it. If it contains another program's
    /// files, this fails without writing anything.
    pub fn take(path: &Path) -> Result<Self, Fault> {
        create_durably(path).map_err(|error| directory_fault(path, &error))?;
        if let Some(foreign) =
            data_dir::why_foreign(path).map_err(|it| io_fault(path, "read", &it))?
        {
            return Err(Fault::corrupt(format!("{}: {foreign}", path.display())));
        }
        Ok(Self { path: path.to_path_buf(), _lock: lock(path)? })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn state(&self) -> PathBuf {
        self.path.join(Name::State)
    }

    pub fn log(&self) -> PathBuf {
        self.path.join(Name::Log)
    }

    /// The small, durably written file `name` in this directory.
    pub fn record(&self, name: Name) -> Record {
        Record::of(&self.path, name)
    }

    /// The subdirectory `name`, in which new data is assembled before it is swapped in.
    pub fn stage(&self, name: Name) -> Stage {
        Stage::of(&self.path, name)
    }

    /// See [`identity`].
    pub fn identity(&self) -> Result<Option<Identity>, Fault> {
        identity(&self.path)
    }

    /// Returns the incarnation of this directory. If there is none yet, or if the data was lost,
    /// this draws a new number and writes it to `VOLUME`.
    pub fn ensure_incarnation(&self) -> Result<Incarnation, Fault> {
        if let Some(incarnation) = read_incarnation(&self.path)? {
            return Ok(incarnation);
        }
        // Setting the lowest bit keeps the number from being 0.
        let number = rand::random::<u64>() | 1;
        let is_used = has_identity(&self.path)?;
        let incarnation = Incarnation { number, is_used, ..Incarnation::default() };
        self.write_incarnation(&incarnation)?;
        Ok(incarnation)
    }

    /// Records that the directory has data. Call this before the member responds to any other
    /// member.
    pub fn mark_used(&self) -> Result<(), Fault> {
        let incarnation = self.ensure_incarnation()?;
        if incarnation.has_had_data() {
            return Ok(());
        }
        self.write_incarnation(&Incarnation { is_used: true, ..incarnation })
    }

    /// Writes the file `VOLUME`. Durable on return.
    pub fn write_incarnation(&self, incarnation: &Incarnation) -> Result<(), Fault> {
        let text = serde_json::to_vec(incarnation)
            .map_err(|error| Fault::corrupt(format!("VOLUME: {error}")))?;
        self.record(Name::Volume).write(text)
    }

    /// Removes `state/` and `log/` if their creation was interrupted.
    pub fn discard_unfinished(&self) -> Result<(), Fault> {
        if identity_of_any_format(&self.path)?.is_none() {
            remove_if_exists(&self.state())?;
            remove_if_exists(&self.log())?;
        }
        Ok(())
    }

    /// Marks the directory as being created. Call this before the first data is written. After a
    /// crash between this call and [`Self::finish`], the next start discards the unfinished data.
    pub fn begin(&self) -> Result<(), Fault> {
        self.discard_unfinished()?;
        self.record(Name::Creating).mark()
    }

    /// Ends the creation: writes the guard (see [`Self::guard`]) and the identity. On return the
    /// directory has data, durably.
    pub fn finish(&self, identity: &Identity) -> Result<(), Fault> {
        guard::begin(&self.path)?;
        self.write_identity(identity)?;
        self.record(Name::Creating).remove()
    }

    /// Creates or renews the *guard*, which is the file `member` beside the data. etcd needs that
    /// name for a directory, and so refuses to start here. Each renewal increments a counter in the
    /// file, so an older copy of it can be detected.
    pub fn guard(&self) {
        guard::renew(&self.path);
    }

    /// Writes or replaces the file `IDENTITY`. Durable on return.
    pub fn write_identity(&self, identity: &Identity) -> Result<(), Fault> {
        let text = encode_identity(identity)?;
        self.record(Name::Identity).write(text)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use metastore_domain::FaultKind;

    use super::*;
    use crate::store::columns::FORMAT;

    fn identity() -> Identity {
        Identity { format: FORMAT, cluster_id: 1, member_id: 2, name: "one".to_owned() }
    }

    #[test]
    fn an_identity_comes_back_and_damage_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::take(dir.path()).unwrap();
        assert_eq!(directory.identity().unwrap(), None);
        directory.begin().unwrap();
        directory.finish(&identity()).unwrap();
        assert_eq!(directory.identity().unwrap(), Some(identity()));

        let path = dir.path().join("IDENTITY");
        let mut text = std::fs::read(&path).unwrap();
        for at in 0..text.len() {
            text[at] ^= 1;
            std::fs::write(&path, &text).unwrap();
            if let Ok(Some(read)) = directory.identity() {
                assert_eq!(read, identity(), "a flip at {at} went unnoticed");
            }
            text[at] ^= 1;
        }
        std::fs::write(&path, &text[..text.len() / 2]).unwrap();
        assert_eq!(directory.identity().unwrap_err().kind, FaultKind::Corrupt);
    }

    #[test]
    fn data_without_an_identity_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::take(dir.path()).unwrap();
        std::fs::create_dir(directory.state()).unwrap();
        assert_eq!(directory.identity().unwrap_err().kind, FaultKind::Corrupt);
    }

    #[test]
    fn nothing_is_written_where_another_program_keeps_its_data() {
        for (name, expected) in
            [("member", "data of etcd"), ("PG_VERSION", "PG_VERSION belongs to")]
        {
            let dir = tempfile::tempdir().unwrap();
            std::fs::create_dir(dir.path().join(name)).unwrap();
            let fault = Directory::take(dir.path()).unwrap_err();
            assert_eq!(fault.kind, FaultKind::Corrupt);
            assert!(fault.detail.contains(expected), "{fault}");
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn what_a_refused_start_or_a_file_system_leaves_is_no_data() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["lost+found", ".snapshot"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        let _socket = UnixListener::bind(dir.path().join("core.sock")).unwrap();
        drop(Directory::take(dir.path()).unwrap());
        assert_eq!(Directory::take(dir.path()).unwrap().identity().unwrap(), None);
    }

    #[test]
    fn a_second_process_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let _first = Directory::take(dir.path()).unwrap();
        assert_eq!(Directory::take(dir.path()).unwrap_err().kind, FaultKind::InUse);
    }
}
