//! Verifies backups by restoring the newest backup of each cluster, with the log after it, into a
//! temporary directory. An `Archive` contains the backups of one cluster.

use std::path::Path;

use metastore_backups::{Archive, Damage, Identities, Retry, Until};
use metastore_domain::{Fault, FaultKind};
use metastore_messages::file_modes;
use metastore_messages::words::counted;

use super::fetch::{Fetch, Fetched, Goal, is_damage};
use super::source::{BackupSource, fault, retrying};
use crate::disk::directories::remove_if_exists;
use crate::restore::progress::Progress;
use crate::restore::scratch::Temporary;

/// The result of a successful verification. It is also recorded in the object store, unless only
/// one timeline was verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    pub fetched: Fetched,
    pub verified_ms: i64,
}

impl std::fmt::Display for Proof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Fetched { cluster_id, backup, index, revision, unix_ms, .. } = self.fetched;
        let entries = index - backup.index;
        write!(
            f,
            "the backup of cluster {cluster_id:x} from {} (revision {}) is verified; \
             with {} it restores revision {revision} of {}",
            metastore_backups::shown_time(backup.unix_ms),
            backup.revision,
            counted(entries, "log entry", "log entries"),
            metastore_backups::shown_time(unix_ms),
        )
    }
}

#[derive(Debug, Default)]
pub struct Verified {
    /// The cluster with the newest backup comes first.
    pub proofs: Vec<Proof>,
    pub warnings: Vec<String>,
}

/// Restores the newest state of each cluster in a directory below `scratch`, and removes that
/// directory. If one cluster fails, the other clusters are still verified.
pub fn verify(
    source: &BackupSource,
    scratch: &Path,
    progress: &dyn Fn(Progress),
) -> Result<Verified, Fault> {
    let (repository, identities) = source.open()?;
    if repository.location().directory().is_some_and(|path| path.is_file()) {
        return Err(Fault::setting(format!(
            "{} is a file, and verify takes only backups; to check a snapshot, restore it into an \
             empty directory",
            source.location
        )));
    }
    repository.check_root().map_err(fault)?;
    retrying(&repository, progress, |retry| {
        let archives = retry.run(|| repository.used_archives()).map_err(fault)?;
        let temporary = Temporary::new(scratch, "metastore-verify-")?;
        verify_all(&archives, &identities, retry, &temporary)
    })
}

fn verify_all(
    archives: &[Archive],
    identities: &Identities,
    retry: &Retry<'_>,
    scratch: &Temporary,
) -> Result<Verified, Fault> {
    let mut verified = Verified::default();
    let mut faults = Vec::new();
    let mut encrypted = Vec::new();
    let mut proven = Vec::new();
    for archive in archives {
        match verify_one(archive, identities, retry, &scratch.path.join("state")) {
            Ok(proof) => {
                proven.push(archive);
                verified.warnings.extend(proof.fetched.warnings.clone());
                verified.proofs.push(proof);
            }
            Err(fault) if archives.len() == 1 => return Err(fault),
            Err(fault) if fault.kind == FaultKind::Encrypted => encrypted.push((archive, fault)),
            Err(fault) => {
                faults.push((fault.kind, format!("{}: {}", archive.location(), fault.cause())));
            }
        }
    }

    // An archive that cannot be decrypted causes only a warning if it began before a verified
    // archive ended: an older or a concurrent cluster may use another key. An archive that began
    // later may belong to the successor of the verified clusters, so it is a failure.
    for (archive, fault) in encrypted {
        if began_before_any_ended(archive, &proven, retry)? {
            verified.warnings.push(format!("{} is not verified: {fault}", archive.location()));
        } else {
            faults.push((fault.kind, format!("{}: {}", archive.location(), fault.cause())));
        }
    }

    let Some(&(kind, _)) = faults.first() else { return Ok(verified) };
    let passed =
        verified.proofs.iter().map(|it| format!("cluster {:x} is verified", it.fetched.cluster_id));
    let details =
        faults.into_iter().map(|(_, detail)| detail).chain(verified.warnings).chain(passed);
    Err(Fault::new(kind, details.collect::<Vec<_>>().join("; ")))
}

/// Whether the backups in `archive` began no later than those in one of the `others` ended.
fn began_before_any_ended(
    archive: &Archive,
    others: &[&Archive],
    retry: &Retry<'_>,
) -> Result<bool, Fault> {
    let catalog = retry.run(|| archive.catalog()).map_err(fault)?;
    let began_ms = catalog.spans().iter().map(|span| span.first_ms).min().unwrap_or_default();
    let mut has_any_ended_later = false;
    for other in others {
        let catalog = retry.run(|| other.catalog()).map_err(fault)?;
        has_any_ended_later |= catalog.spans().iter().any(|span| span.last_ms >= began_ms);
    }
    Ok(has_any_ended_later)
}

/// Restores one archive into `state`, removes the result, and records the outcome in the object
/// store.
fn verify_one(
    archive: &Archive,
    identities: &Identities,
    retry: &Retry<'_>,
    state: &Path,
) -> Result<Proof, Fault> {
    // The restored files contain all keys. A previous call may have opened the umask below.
    file_modes::restrict_umask();
    let fetch =
        Fetch { archive, identities, retry, writes_lock: true, state, progress: &|_progress| {} };
    let fetched = fetch.run(Until::Newest, Goal::Verification, None);
    // The directory is removed even after a failed fetch, whose error is then reported first.
    let removed = remove_if_exists(state);
    let local_directory = archive.location().directory();
    if local_directory.is_some_and(|it| file_modes::is_private_to_another_user(&it)) {
        // The sidecar must be able to read the proof, or the record of damage.
        file_modes::open_umask();
    }
    if archive.is_one_timeline() {
        // Nothing is recorded. The records in the object store describe the newest backup, and the
        // named timeline may not contain that backup.
        let verified_ms = archive.clocks().now().earliest_ms();
        let fetched = fetched?;
        removed?;
        return Ok(Proof { fetched, verified_ms });
    }

    let fetched = fetched.map_err(|failure| record_damage(archive, failure))?;
    removed?;
    // The time of the proof comes from the clock of the object store.
    archive.read_clock();
    let verified_ms = archive.clocks().now().earliest_ms();
    let Fetched { backup, index, revision, .. } = fetched;
    let proof = metastore_backups::Proof { verified_ms, backup, index, revision };
    let stored = retry.run(|| archive.put_proof(&proof));
    stored.and_then(|()| archive.clear_damage()).map_err(|mut error| {
        error.message.insert_str(0, "the backup restores, but the proof cannot be stored: ");
        fault(error)
    })?;
    Ok(Proof { fetched, verified_ms })
}

/// If `fault` is about damage, records the damage in the object store, and returns the fault with a
/// remedy. Without that record, the sidecars would reuse the damaged objects in later backups.
fn record_damage(archive: &Archive, fault: Fault) -> Fault {
    if !is_damage(&fault) {
        return fault;
    }
    let damage = Damage { found_ms: metastore_backups::now_ms(), has_full_backup: false };
    let next = match archive.put_damage(&damage) {
        Ok(()) => {
            "if this cluster still runs, its sidecar now makes a full backup, as does".to_owned()
        }
        Err(error) => format!("the sidecars cannot be told ({error}), so run"),
    };
    Fault::corrupt(format!("{}; {next} `metastore-sidecar backup --full`", fault.cause()))
}
