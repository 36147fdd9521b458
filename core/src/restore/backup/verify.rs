//! Verifies backups by restoring the newest backup of each cluster, with the log after it, into a
//! temporary directory. An `Archive` contains the backups of one cluster.
//!
//! The outcome is recorded in the object store, as a *proof* or as a record of damage. Nothing is
//! recorded if the operator's location names one *timeline* (one history of the cluster): the
//! records describe the newest backup, and that timeline may not contain it.

use std::path::Path;

use metastore_backups::{Archive, Damage, Identities, Proof, Retry, Until};
use metastore_domain::{Fault, FaultKind};
use metastore_messages::file_modes;
use metastore_messages::words::counted;

use super::fetch::{Fetch, Fetched, Goal};
use super::new_store::is_damage;
use super::source::{self, BackupSource, retrying};
use crate::disk::directories::remove_if_exists;
use crate::restore::progress::Progress;
use crate::restore::scratch::Temporary;

/// A cluster whose newest backup and log were restored successfully.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedCluster {
    pub fetched: Fetched,
    pub verified_ms: i64,
}

impl std::fmt::Display for VerifiedCluster {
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
pub struct VerificationReport {
    /// The cluster with the newest backup comes first.
    pub clusters: Vec<VerifiedCluster>,
    pub warnings: Vec<String>,
}

/// Restores the newest state of each cluster in a directory below `scratch`, and removes that
/// directory. If one cluster fails, the other clusters are still verified.
pub fn verify(
    backups: &BackupSource,
    scratch: &Path,
    progress: &dyn Fn(Progress),
) -> Result<VerificationReport, Fault> {
    let (repository, identities) = backups.open()?;
    if repository.location().directory().is_some_and(|path| path.is_file()) {
        return Err(Fault::setting(format!(
            "{} is a file, and verify takes only backups; to check a snapshot, restore it into an \
             empty directory",
            backups.location
        )));
    }
    repository.check_root().map_err(source::fault)?;
    retrying(&repository, progress, |retry| {
        let archives = retry.run(|| repository.archives_with_backups()).map_err(source::fault)?;
        let temporary = Temporary::new(scratch, "metastore-verify-")?;
        verify_all(&archives, &identities, retry, &temporary)
    })
}

/// Verifies each archive. Fails if any archive fails, except for some that cannot be decrypted.
fn verify_all(
    archives: &[Archive],
    identities: &Identities,
    retry: &Retry<'_>,
    scratch: &Temporary,
) -> Result<VerificationReport, Fault> {
    let mut report = VerificationReport::default();
    let mut verified_archives = Vec::new();
    let mut undecryptable = Vec::new();
    let mut failures = Vec::new();
    for archive in archives {
        match verify_one(archive, identities, retry, &scratch.path.join("state")) {
            Ok(cluster) => {
                verified_archives.push(archive);
                report.warnings.extend(cluster.fetched.warnings.clone());
                report.clusters.push(cluster);
            }
            // With only one archive, there are no other outcomes to report with the fault.
            Err(fault) if archives.len() == 1 => return Err(fault),
            Err(fault) if fault.kind == FaultKind::Encrypted => {
                undecryptable.push((archive, fault));
            }
            Err(fault) => failures.push((archive, fault)),
        }
    }

    // An archive that cannot be decrypted causes only a warning if it began before a verified
    // archive ended: an older or a concurrent cluster may use another key. An archive that began
    // later may belong to the successor of the verified clusters, so it is a failure.
    for (archive, fault) in undecryptable {
        if began_before_any_ended(archive, &verified_archives, retry)? {
            report.warnings.push(format!("{} is not verified: {fault}", archive.location()));
        } else {
            failures.push((archive, fault));
        }
    }

    match failures.first() {
        None => Ok(report),
        Some((_, first)) => Err(Fault::new(first.kind, describe_outcomes(&failures, report))),
    }
}

/// Lists the failures, then the warnings, and then the clusters that were verified.
fn describe_outcomes(failures: &[(&Archive, Fault)], report: VerificationReport) -> String {
    let mut outcomes = Vec::new();
    for (archive, fault) in failures {
        outcomes.push(format!("{}: {}", archive.location(), fault.cause()));
    }
    outcomes.extend(report.warnings);
    for cluster in report.clusters {
        outcomes.push(format!("cluster {:x} is verified", cluster.fetched.cluster_id));
    }
    outcomes.join("; ")
}

/// Whether the backups in `archive` began no later than those in one of the `others` ended.
fn began_before_any_ended(
    archive: &Archive,
    others: &[&Archive],
    retry: &Retry<'_>,
) -> Result<bool, Fault> {
    let catalog = retry.run(|| archive.catalog()).map_err(source::fault)?;
    let began_ms = catalog.spans().iter().map(|span| span.first_ms).min().unwrap_or_default();
    let mut has_any_ended_later = false;
    for other in others {
        let catalog = retry.run(|| other.catalog()).map_err(source::fault)?;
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
) -> Result<VerifiedCluster, Fault> {
    // The restored files contain all keys, so other users must not read them. The umask may have
    // been relaxed for the records of the previous archive.
    file_modes::restrict_umask();
    let fetched = restore_newest(archive, identities, retry, state);
    // The directory is removed even after a failed fetch, whose error is then reported first.
    let removed = remove_if_exists(state);
    relax_umask_for_records(archive);

    let records_outcome = !archive.is_one_timeline();
    let fetched = match fetched {
        Ok(fetched) => fetched,
        Err(fault) if records_outcome => return Err(record_damage(archive, fault)),
        Err(fault) => return Err(fault),
    };
    removed?;
    let verified_ms = if records_outcome {
        record_proof(archive, &fetched, retry)?
    } else {
        archive.clocks().now().earliest_ms()
    };
    Ok(VerifiedCluster { fetched, verified_ms })
}

/// Restores the newest state of `archive` into the directory `state`, with a lock in the object
/// store and without reporting progress.
fn restore_newest(
    archive: &Archive,
    identities: &Identities,
    retry: &Retry<'_>,
    state: &Path,
) -> Result<Fetched, Fault> {
    let fetch =
        Fetch { archive, identities, retry, writes_lock: true, state, progress: &|_progress| {} };
    let observer = None;
    fetch.run(Until::Newest, Goal::Verification, observer)
}

/// If `archive` is in a local directory that is private to another user, lets that user read the
/// files that are created from now on. The sidecar must be able to read the records.
fn relax_umask_for_records(archive: &Archive) {
    let local_directory = archive.location().directory();
    if local_directory.is_some_and(|it| file_modes::is_private_to_another_user(&it)) {
        file_modes::open_umask();
    }
}

/// Stores the proof that `fetched` was restored, and clears any record of damage. Returns the time
/// of the proof, which comes from the clock of the object store.
fn record_proof(archive: &Archive, fetched: &Fetched, retry: &Retry<'_>) -> Result<i64, Fault> {
    archive.read_clock();
    let verified_ms = archive.clocks().now().earliest_ms();
    let Fetched { backup, index, revision, .. } = *fetched;
    let proof = Proof { verified_ms, backup, index, revision };
    let stored = retry.run(|| archive.put_proof(&proof));
    stored.and_then(|()| archive.clear_damage()).map_err(|mut error| {
        error.message.insert_str(0, "the backup restores, but the proof cannot be stored: ");
        source::fault(error)
    })?;
    Ok(verified_ms)
}

/// If `fault` is about damage, records the damage in the object store, and returns the fault with a
/// remedy. Without that record, the sidecars would reuse the damaged objects in later backups.
fn record_damage(archive: &Archive, fault: Fault) -> Fault {
    if !is_damage(&fault) {
        return fault;
    }
    let damage = Damage { found_ms: metastore_backups::now_ms(), has_full_backup: false };
    let command = "`metastore-sidecar backup --full`";
    let remedy = match archive.put_damage(&damage) {
        Ok(()) => format!(
            "if this cluster still runs, its sidecar now makes a full backup, as does {command}"
        ),
        Err(error) => format!("the sidecars cannot be told ({error}), so run {command}"),
    };
    Fault::corrupt(format!("{}; {remedy}", fault.cause()))
}
