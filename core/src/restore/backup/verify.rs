//! Proves that the newest backup and the log after it restore.

use std::fs;
use std::path::Path;

use metastore_proto::backup::{self, Until};

use super::fetch::{Fetch, Fetched};
use super::source::{BackupSource, fault};
use crate::disk::directories::remove_if_exists;
use crate::domain::Fault;

/// What was restored. The object store has it, too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    pub fetched: Fetched,
    pub verified_ms: i64,
}

impl std::fmt::Display for Proof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Fetched { cluster_id, backup, index, revision, unix_ms, .. } = self.fetched;
        write!(
            f,
            "the backup of cluster {cluster_id:x} from {} (revision {}) has the hash of its \
             manifest; with {} log entries it restores revision {revision} of {}",
            backup::shown_time(backup.unix_ms),
            backup.revision,
            index - backup.index,
            backup::shown_time(unix_ms),
        )
    }
}

/// Restores the newest moment below `scratch`, and leaves nothing there. Of several clusters it
/// takes the one with the newest backup: each restore makes a new cluster beside the old one.
pub fn verify(source: &BackupSource, scratch: &Path) -> Result<Proof, Fault> {
    let (repository, identities) = source.open()?;
    let archive = repository.newest_archive().map_err(fault)?;
    let own = scratch.join(format!("metastore-verify-{:x}", rand::random::<u64>()));
    fs::create_dir_all(&own).map_err(|error| {
        Fault::unusable(format!(
            "{}: cannot create a directory in it: {error}; name another one with --scratch",
            scratch.display()
        ))
    })?;
    let (state, progress) = (&own.join("state"), &|_done, _total| {});
    let fetch = Fetch { archive: &archive, identities: &identities, state, progress };
    let (fetched, removed) = (fetch.run(Until::Newest, 0), remove_if_exists(&own));
    let (fetched, verified_ms) = (fetched?, backup::now_ms());
    removed?;
    let Fetched { backup, index, revision, .. } = fetched;
    let stored = archive.put_proof(&backup::Proof { verified_ms, backup, index, revision });
    stored.map_err(|mut error| {
        error.message.insert_str(0, "the backup restores, but the proof cannot be stored: ");
        fault(error)
    })?;
    Ok(Proof { fetched, verified_ms })
}
