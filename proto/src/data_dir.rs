//! Whose data is in METASTORE_DATA_DIR? Core writes nothing into the directory of another program,
//! and the sidecar reports such a directory before core starts.

use std::fmt;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// The file that says which member the data belongs to. Core writes it when all other data of a new
/// member is durable.
pub const IDENTITY: &str = "IDENTITY";
/// The marker file that exists while core creates the data of a new member.
pub const CREATING: &str = "CREATING";
/// The marker file of a pod without data that knows of a cluster, and so must not bootstrap one.
pub const JOINING: &str = "JOINING";
/// The directory with links to files of the store that are being sent or verified. A start removes
/// it.
pub const CHECKPOINTS: &str = "checkpoint";
/// The directory in which a restore works. While it exists without `IDENTITY`, core does not start.
pub const RESTORING: &str = "restoring";
/// The file with the token of a restore that this pod has begun.
pub const RESTORE_TOKEN: &str = "RESTORE-TOKEN";
/// The directory with the certificates that core makes itself. It has etcd's name.
pub const SELF_SIGNED: &str = "fixtures";
/// Entries that are not the data of another program: core's own files, and `lost+found`.
const HARMLESS: [&str; 22] = [
    IDENTITY,
    CREATING,
    CHECKPOINTS,
    "DUPLICATE",
    "FORCED",
    SELF_SIGNED,
    "incoming",
    JOINING,
    "LOCK",
    "PROBE",
    "RECOVER",
    "RECOVERED",
    "REJOIN",
    RESTORE_TOKEN,
    RESTORING,
    "VOLUME",
    "ballast",
    "log",
    "set-aside",
    "set-aside.part",
    "state",
    "lost+found",
];

/// Data of another program: what it is, and what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    pub reason: String,
    pub remedy: String,
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.reason, self.remedy)
    }
}

/// The data of another program in this directory; `None` if core may use the directory. It is an
/// error if the directory does not exist, or if this user may not read it.
pub fn foreign(directory: &Path) -> io::Result<Option<Foreign>> {
    for own in [CREATING, IDENTITY] {
        if directory.join(own).try_exists()? {
            return Ok(None);
        }
    }
    if directory.join("member").is_dir() {
        let reason = "this is the data of etcd".to_owned();
        let remedy = format!(
            "to move it, stop etcd, run `metastore-core restore {} --data-dir NEW --bump-revision 0`, \
             and make NEW the data directory: docs/operations/migrate.md",
            directory.display()
        );
        return Ok(Some(Foreign { reason, remedy }));
    }
    for entry in directory.read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // The admin socket may have any name.
        let is_socket = entry.file_type().is_ok_and(|kind| kind.is_socket());
        if !(is_socket || name.starts_with('.') || HARMLESS.contains(&&*name)) {
            let reason = format!("{name} belongs to another program");
            let remedy = "METASTORE_DATA_DIR must be a directory of metastore, or an empty one";
            return Ok(Some(Foreign { reason, remedy: remedy.to_owned() }));
        }
    }
    Ok(None)
}
