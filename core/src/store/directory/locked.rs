//! Locks the data directory, after checking that it does not belong to another program, and reads
//! and writes the two files that identify it. `IDENTITY` names the member that the data belongs to.
//! `VOLUME` contains the directory's [`Incarnation`].

use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};

use metastore_domain::Fault;
use metastore_messages::data_dir::{self, Name};
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::guard;
use super::record::Record;
use super::stage::Stage;
use crate::disk::directories::{create_durably, remove_if_exists};
use crate::disk::faults::{damaged, directory_fault, io_fault, newer};
use crate::store::columns::{FORMAT, FORMAT_COMPRESSED_LOG};

/// A locked data directory. Dropping the value releases the lock.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: File,
}

/// The member that the data belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub format: u32,
    pub cluster_id: u64,
    pub member_id: u64,
    pub name: String,
}

/// The contents of the file `IDENTITY`.
#[derive(Serialize, Deserialize)]
struct Sealed {
    identity: Identity,
    /// CRC-32C of the identity's JSON.
    checksum: u32,
}

/// Identifies a data directory. A new directory at the same path is a different incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Incarnation {
    /// A random number other than 0.
    pub number: u64,
    /// The incarnation numbers of the cluster's first members, in the order of the members' names.
    /// It is empty until those members have agreed to create the cluster.
    pub agreed: Vec<u64>,
    /// The settings that the first members agreed on. They determine the ids and the initial state,
    /// even if the settings change later.
    #[serde(default)]
    pub environment: Option<Environment>,
    /// The directory has had data. If that data is lost, the directory must get a new incarnation,
    /// because its member may have acknowledged entries that it no longer has.
    #[serde(default)]
    pub is_used: bool,
    /// The peer URLs in this member's settings at the last start. It is empty if the member was
    /// alone, or has not started yet.
    #[serde(default)]
    pub advertised: Vec<String>,
    /// The URLs in the member list that may lead to the cluster from which this directory was
    /// copied (`server/cluster/relocation.rs`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_urls: Vec<String>,
    /// The member has started with peer URLs that differ from `advertised`, so the member list may
    /// already contain the new URLs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_moving: bool,
}

impl Incarnation {
    /// Whether the directory has ever had data. Earlier releases do not set `is_used`, but they
    /// store `advertised` once they have data.
    fn has_had_data(&self) -> bool {
        self.is_used || !self.advertised.is_empty()
    }
}

/// The settings that must be the same at all first members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Environment {
    pub token: String,
    /// Names and peer URLs.
    pub members: Vec<(String, Vec<String>)>,
}

impl Directory {
    /// Creates the directory if it does not exist, and locks it. If it contains another program's
    /// files, this fails without writing anything.
    pub fn take(path: &Path) -> Result<Self, Fault> {
        create_durably(path).map_err(|error| directory_fault(path, &error))?;
        if let Some(foreign) = data_dir::foreign(path).map_err(|it| io_fault(path, "read", &it))? {
            return Err(Fault::corrupt(format!("{}: {foreign}", path.display())));
        }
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
        Ok(Self { path: path.to_path_buf(), _lock: lock })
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

    pub fn record(&self, name: Name) -> Record {
        Record::of(&self.path, name)
    }

    pub fn stage(&self, name: Name) -> Stage {
        Stage::of(&self.path, name)
    }

    /// See [`identity`].
    pub fn identity(&self) -> Result<Option<Identity>, Fault> {
        identity(&self.path)
    }

    /// Returns the incarnation of this directory. If there is none yet, or if the data was lost,
    /// this draws a new number and writes it to `VOLUME`.
    pub fn incarnation(&self) -> Result<Incarnation, Fault> {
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
        let incarnation = self.incarnation()?;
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

    /// Writes the identity. On return the directory has data, durably.
    pub fn finish(&self, identity: &Identity) -> Result<(), Fault> {
        // The guard is the file `member`: see `Self::guard`.
        guard::begin(&self.path)?;
        self.write_identity(identity)?;
        self.record(Name::Creating).remove()
    }

    /// Creates or renews the file `member` beside the data. etcd needs that name for a directory,
    /// and so refuses to start here. The file gets a new stamp, so an older copy of it can be
    /// detected.
    pub fn guard(&self) {
        guard::renew(&self.path);
    }

    /// Writes or replaces the file `IDENTITY`. Durable on return.
    pub fn write_identity(&self, identity: &Identity) -> Result<(), Fault> {
        let sealed = Sealed { identity: identity.clone(), checksum: checksum(identity) };
        let text = serde_json::to_vec_pretty(&sealed)
            .map_err(|error| Fault::corrupt(format!("IDENTITY: {error}")))?;
        self.record(Name::Identity).write(text)
    }
}

/// Reads the identity, and changes nothing. Returns `None` if the directory has no data, or only
/// unfinished data. Finished data without an identity is refused, because it may belong to any
/// member.
pub fn identity(directory: &Path) -> Result<Option<Identity>, Fault> {
    let Some(identity) = identity_of_any_format(directory)? else { return Ok(None) };
    let path = directory.join(Name::Identity);
    let format = identity.format;
    let name = path.display();
    let mismatch = format!(
        "{name}: the data has format {format}, and this version reads {FORMAT} and \
         {FORMAT_COMPRESSED_LOG}"
    );
    match format {
        // Each older format that a release has written is migrated before this call.
        ..FORMAT => Err(damaged(mismatch)),
        FORMAT | FORMAT_COMPRESSED_LOG => Ok(Some(identity)),
        _ => Err(newer(mismatch)),
    }
}

/// Like [`identity`], but accepts any storage format.
pub fn identity_of_any_format(directory: &Path) -> Result<Option<Identity>, Fault> {
    let record = Record::of(directory, Name::Identity);
    let unusable = |why: &dyn Display| damaged(format!("{}: {why}", record.path().display()));
    let Some(text) = record.read()? else {
        let has = |name: Name| directory.join(name).exists();
        return if (has(Name::State) || has(Name::Log)) && !has(Name::Creating) {
            Err(unusable(&"the file is missing, but the directory has data"))
        } else {
            Ok(None)
        };
    };
    let sealed: Sealed = serde_json::from_slice(&text).map_err(|error| unusable(&error))?;
    if checksum(&sealed.identity) != sealed.checksum {
        return Err(unusable(&"the checksum does not match"));
    }
    Ok(Some(sealed.identity))
}

/// The cluster that the data in `directory` belongs to, if its identity can be read.
pub fn cluster_id(directory: &Path) -> Option<u64> {
    let Ok(Some(identity)) = identity_of_any_format(directory) else { return None };
    Some(identity.cluster_id)
}

/// Reads the file `VOLUME`. Returns `None` if the directory has no incarnation yet, or if it has
/// had data and has lost that data.
pub fn read_incarnation(directory: &Path) -> Result<Option<Incarnation>, Fault> {
    let record = Record::of(directory, Name::Volume);
    let Some(text) = record.read()? else { return Ok(None) };
    let stored: Option<Incarnation> = serde_json::from_slice(&text)
        .map_err(|error| damaged(format!("{}: {error}", record.path().display())))?;
    let has_data = has_identity(directory)?;
    let has_lost_data = !has_data && stored.as_ref().is_some_and(Incarnation::has_had_data);
    Ok(if has_lost_data { None } else { stored })
}

fn has_identity(directory: &Path) -> Result<bool, Fault> {
    let path = directory.join(Name::Identity);
    path.try_exists().map_err(|error| io_fault(&path, "read", &error))
}

fn checksum(identity: &Identity) -> u32 {
    // Serializing strings and numbers cannot fail.
    crc32c::crc32c(&serde_json::to_vec(identity).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use metastore_domain::FaultKind;

    use super::*;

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
