//! Findings about backups.

use std::time::Duration;

use metastore_backups::{Damage, shown_time};
use metastore_messages::words::{duration, id};

use super::{Facts, Finding, Kind, Severity};
use crate::backup::BackupState;
use crate::backup::state::{BackupStep, MissingWrites};

/// A failure to store the log remains a notice for at least this long, because a short outage
/// loses nothing: the entries are stored when it ends.
const LOG_OUTAGE_MAX: Duration = Duration::from_secs(60);

const FAILING_ADVICE: &str = "A restore would lose the writes that are not stored. Check the object store, \
    the credentials and the log of each sidecar, and then run: metastore-sidecar backup.";
const NOT_DELETED_ADVICE: &str = "No backup is lost, but the object store grows. If it refuses deletions, and \
    you do not forbid them on purpose, check the credentials.";
const DAMAGED_ADVICE: &str = "Do not rely on that backup. Wait for a full one, and verify it.";
const HISTORY_ADVICE: &str = "List the timelines with: metastore-sidecar backups.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let state = facts.backup;
    let now_ms = facts.unix_ms;
    let failing =
        |evidence, advice| Finding::new(Kind::BackupFailing, "Backups fail", evidence, advice);
    let mut found = Vec::new();
    for (step, why) in &state.failures {
        let is_problem = is_overdue(state, *step, now_ms);
        let advice =
            if *step == BackupStep::Retention { NOT_DELETED_ADVICE } else { FAILING_ADVICE };
        let finding = failing(format!("{}: {why}", step.failure()), advice);
        let level = if is_problem { Severity::Warning } else { Severity::Notice };
        found.push(finding.about(facts.own_name()).at(level));
    }
    if let Some(age) = state.age_if_late(now_ms) {
        found.push(failing(format!("the last backup is {} old", duration(age)), FAILING_ADVICE));
    }
    if let Some(Damage { found_ms, has_full_backup }) = state.damage {
        let next = if has_full_backup {
            "a full backup was stored since: run verify again"
        } else {
            "a full backup is due"
        };
        let at = shown_time(found_ms);
        found.push(failing(
            format!("verify has found a damaged backup at {at}; {next}"),
            DAMAGED_ADVICE,
        ));
    }
    found.extend(of_history(state));
    found
}

/// Whether the last success of a failing step is more than two of its intervals ago, or no success
/// is known.
fn is_overdue(state: &BackupState, step: BackupStep, now_ms: i64) -> bool {
    let is_older = |stored_ms: Option<i64>, limit: Duration| {
        stored_ms.is_none_or(|stored_ms| state.age(stored_ms, now_ms) > limit)
    };
    match step {
        BackupStep::List | BackupStep::Backup => {
            is_older(state.backup_ms, state.interval.saturating_mul(2))
        }
        BackupStep::Log => {
            is_older(state.log_ms, state.log_interval.saturating_mul(2).max(LOG_OUTAGE_MAX))
        }
        // Nothing is lost, and an object store may forbid deletions on purpose.
        BackupStep::Retention => false,
    }
}

/// Returns a notice if the object store contains writes that this member lacks, and one if another
/// cluster writes to the same prefix.
fn of_history(state: &BackupState) -> impl Iterator<Item = Finding> {
    let store_is_ahead = state.missing_writes.as_ref().map(MissingWrites::warning);
    let prefix_is_shared = state.cluster_id_shared_with_rival.map(|cluster| {
        format!(
            "another cluster with the id {} writes to the same METASTORE_BACKUP_URL, so a restore \
             must name a timeline and no old backup is deleted: give each cluster its own prefix",
            id(cluster)
        )
    });
    store_is_ahead.into_iter().chain(prefix_is_shared).map(|evidence| {
        Finding::new(Kind::BackupHistory, "Backups differ", evidence, HISTORY_ADVICE)
            .at(Severity::Notice)
    })
}
