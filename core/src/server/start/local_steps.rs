//! The steps of a start that need only the member's own disk. [`StartStep`] documents each of them.
//!
//! Many steps create or delete a *record*: a small file in the data directory that tells a later
//! start what was requested or done. A *forced recovery* makes this member the only member of its
//! cluster. `incoming` is the subdirectory for a snapshot from another member.

use metastore_domain::Fault;
use metastore_domain::cluster::start::{Facts, Rejoin, StartStep};

use crate::disk::write_probe;
use crate::format1;
use crate::replica::Phase;
use crate::server::cluster::{force, restored};
use crate::server::limits;
use crate::server::open::Opening;
use crate::server::pod::rejoin;
use crate::server::snapshot_install::continue_log_after_snapshot;
use crate::store::directory::{Aside, Name};
use crate::store::snapshot::Checkpoint;

/// Performs `step`. This function blocks.
pub(super) fn perform(opening: &Opening, step: &StartStep, facts: &Facts) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    let incoming = opening.incoming();
    match step {
        StartStep::KeepDamaged => {
            tracing::error!("the other pods have no quorum, so this one keeps its damaged data");
            directory.record(Name::Rejoin).remove()
        }
        StartStep::SetAside(reason) => rejoin::set_aside(opening, *reason),
        StartStep::BeginPromotion => Aside::of(directory.path()).request(Rejoin::Promoted),
        StartStep::DiscardUnfinished => directory.discard_unfinished(),
        StartStep::FinishCreation => directory.record(Name::Creating).remove(),
        StartStep::Migrate => format1::migrate(settings, directory, status),
        StartStep::Guard => {
            // The guard file keeps etcd from starting on this directory.
            directory.guard();
            Ok(())
        }
        StartStep::DiscardRestore => {
            tracing::info!("an unfinished restore is discarded");
            let stage = directory.stage(Name::Restoring);
            stage.refuse_foreign().and_then(|()| stage.remove())
        }
        StartStep::RecordForce => record_force_as_used(opening, facts),
        // `Recover` is a pod's own request for a forced recovery. It is renamed once it was carried
        // out, and otherwise dropped.
        StartStep::RecordRecovery => {
            directory.record(Name::Recovered).replace_with(&directory.record(Name::Recover).path())
        }
        StartStep::DropRequest => directory.record(Name::Recover).remove(),
        StartStep::MarkJoining => directory.record(Name::Joining).mark(),
        StartStep::NameMembers => name_restored_members(opening, facts),
        StartStep::Prepare => {
            if !facts.progress.has_tried_guard {
                directory.guard();
            }
            prepare(opening, facts.disk.is_damaged)
        }
        StartStep::Install => {
            if facts.disk.is_damaged || incoming.stage.has(Name::Differs) {
                // This warns the operator that the snapshot replaces bad data.
                status.set_was_different();
            }
            incoming.install(|| continue_log_after_snapshot(opening))
        }
        StartStep::Force => force::recover(opening),
        StartStep::ClearMarkers => {
            directory.record(Name::Duplicate).remove()?;
            incoming.stage.discard(&[Name::Differs, Name::Diverged, Name::Damaged])?;
            incoming.tidy()
        }
        // `Start::run` and `Start::perform` take all other steps.
        _ => Ok(()),
    }
}

/// Records the number of the requested forced recovery, so that the request is not used again.
fn record_force_as_used(opening: &Opening, facts: &Facts) -> Result<(), Fault> {
    // The setting either causes a recovery, or lets restored data of etcd start although the
    // settings omit some of its former peers.
    let had_effect = facts.progress.has_forced || facts.disk.omits_peers;
    if !had_effect {
        let name = opening.settings.respell_variables("METASTORE_FORCE_NEW_CLUSTER");
        tracing::warn!(
            "{name} has no effect on an empty or a restored data directory, or at later starts: remove it"
        );
    }
    opening.directory.record(Name::Forced).write_number(facts.options.force)
}

/// Turns restored data into a new cluster.
fn name_restored_members(opening: &Opening, facts: &Facts) -> Result<(), Fault> {
    if facts.disk.omits_peers {
        let name = opening.settings.respell_variables("METASTORE_FORCE_NEW_CLUSTER");
        tracing::warn!(
            "{name} lets the restored data start without etcd's other members: remove it after this start"
        );
    }
    restored::name_members(opening)
}

/// Prepares to open the data, once the member's cluster is known. It measures how fast the disk
/// syncs, and removes temporary files.
fn prepare(opening: &Opening, is_damaged: bool) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    status.clear_waiting();
    status.update(|state| state.phase = Phase::Opening);
    if is_damaged {
        // The member continues either with a snapshot or with its old files. In both cases, a check
        // must show whether they are intact.
        status.update(|state| state.is_check_requested = true);
    }
    if settings.pod.is_some() {
        directory.record(Name::RestoreToken).remove()?;
    }
    directory.record(Name::Joining).remove()?;
    if let Some(median) = write_probe::probe(directory.path())? {
        status.update(|state| {
            state.probed_sync_us = u64::try_from(median.as_micros()).unwrap_or(u64::MAX);
        });
        if let Some(warning) = limits::slow_disk_warning(settings, median) {
            limits::warn(status, &warning);
        }
    } else {
        tracing::warn!("the disk is too full to measure its speed");
    }
    Checkpoint::remove_all(directory.path())?;
    opening.incoming().tidy()
}
