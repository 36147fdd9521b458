//! The rules of `advice.rs` that concern how much is retained: the history that compaction keeps,
//! and the *backup log*, the changes that the sidecar uploads at intervals as *segments*.

use std::time::Duration;

use crate::finding::Warning;
use crate::settings::Settings;
use crate::table::Fields;
use crate::value::CompactionMode;
use crate::value::parse::{self, shown};

/// Keeping fewer revisions gets a warning, because a busy store writes this many while a watcher
/// reconnects.
const REVISIONS_MIN: i64 = 1000;
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// A backup log with more segments gets a warning. This is a leap year at the default interval,
/// which the sidecar can list within 128 MiB of memory.
const SEGMENTS_MAX: u128 = 366 * DEFAULT_SEGMENTS_PER_DAY;
/// The default interval between two segments is 10 seconds.
const DEFAULT_SEGMENTS_PER_DAY: u128 = 8640;
/// The part of the sidecar's advised memory that does not depend on the number of segments.
const SIDECAR_BASE_MIB: u128 = 64;
/// The same for a restore.
const RESTORE_BASE_MIB: u128 = 256;

pub(super) fn mode_without_retention(fields: &Fields, _: &Settings) -> Option<Warning> {
    let retention = &fields.auto_compaction_retention;
    (fields.auto_compaction_mode.is_given() && !retention.is_given()).then(|| {
        let reason = "it has no effect without METASTORE_AUTO_COMPACTION_RETENTION";
        fields.auto_compaction_mode.finding(reason, "set that too, or remove it")
    })
}

/// Warns of a duration in the mode `revision`, and of more than a year in the mode `periodic`. etcd
/// accepts both, but in practice they keep all history.
pub(super) fn wrong_kind_of_retention(fields: &Fields, _: &Settings) -> Option<Warning> {
    let field = &fields.auto_compaction_retention;
    let time = parse::retained_time(field.text()).unwrap_or_default();
    let is_duration = !time.is_zero() && field.text().parse::<u64>().is_err();
    let mode = CompactionMode::parse(fields.auto_compaction_mode.text()).ok()?;
    let (reason, remedy) = match mode {
        CompactionMode::Revision if is_duration => (
            "a time, while METASTORE_AUTO_COMPACTION_MODE is revision: it counts as one revision a \
             nanosecond",
            "write a number of revisions, for example 10000, or set the mode to periodic",
        ),
        CompactionMode::Periodic if time > YEAR => (
            "more than a year of history: a number without a unit counts hours",
            "write a shorter time; for revisions set METASTORE_AUTO_COMPACTION_MODE=revision",
        ),
        CompactionMode::Revision | CompactionMode::Periodic => return None,
    };
    field.is_given().then(|| field.finding(reason, remedy))
}

/// Whether METASTORE_AUTO_COMPACTION_RETENTION is set, to a value with which etcd never compacts.
pub(super) fn retains_all(fields: &Fields) -> bool {
    parse::retained_time(fields.auto_compaction_retention.text()) == Ok(Duration::ZERO)
}

pub(super) fn retention_of_zero(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (retains_all(fields) && settings.sidecar.compaction.auto_compact).then(|| {
        let reason = "this value keeps all history, but METASTORE_AUTO_COMPACT=true overrides it";
        let remedy = "remove one of the two";
        fields.auto_compaction_retention.finding(reason, remedy)
    })
}

pub(super) fn policy_without_compaction(fields: &Fields, settings: &Settings) -> Option<Warning> {
    if settings.sidecar.compaction.auto_compact {
        return None;
    }
    let retention = &fields.auto_compaction_retention;
    let field = if retention.is_given() && !retains_all(fields) {
        retention
    } else {
        [&fields.keep_revisions, &fields.keep_duration].into_iter().find(|it| it.is_given())?
    };
    if settings.sidecar.compaction.keeps_all_history() {
        let reason = "nothing is compacted: METASTORE_AUTO_COMPACTION_RETENTION is 0";
        return Some(field.finding(reason, "remove one of the two"));
    }
    let reason = "nothing is compacted: METASTORE_AUTO_COMPACT is false";
    Some(field.finding(reason, "set METASTORE_AUTO_COMPACT=true, or remove it"))
}

pub(super) fn check_interval_exceeds_retention(
    fields: &Fields,
    settings: &Settings,
) -> Option<Warning> {
    let policy = &settings.sidecar.compaction;
    let retains_by_time = fields.auto_compaction_retention.is_given()
        && !retains_all(fields)
        && CompactionMode::parse(fields.auto_compaction_mode.text())
            == Ok(CompactionMode::Periodic);
    let is_checked_too_rarely = policy.auto_compact && policy.check_interval > policy.keep_duration;
    (retains_by_time && is_checked_too_rarely && fields.check_interval.is_given()).then(|| {
        let reason = "longer than METASTORE_AUTO_COMPACTION_RETENTION: more history stays than \
                      that allows";
        let remedy = format!("write at most {}", shown(policy.keep_duration));
        fields.check_interval.finding(reason, remedy)
    })
}

pub(super) fn little_history(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let policy = &settings.sidecar.compaction;
    let is_little = policy.keep_duration.is_zero() && policy.keep_revisions < REVISIONS_MIN;
    (policy.auto_compact && is_little && fields.keep_duration.is_given()).then(|| {
        let reason = "a watcher that connects again may find its revision compacted";
        let remedy = "write for example 10m, or keep at least 1000 revisions";
        fields.keep_duration.finding(reason, remedy)
    })
}

pub(super) fn many_segments(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let backup = &settings.backup;
    let segments = backup.keep.log.as_millis().checked_div(backup.log_interval.as_millis())?;
    (backup.stores_log() && segments > SEGMENTS_MAX).then(|| {
        let reason = format!(
            "with a segment every {}, the stored log grows to {segments} segments, and listing \
             them may take more than the sidecar's usual 128MiB of memory",
            shown(backup.log_interval)
        );
        let remedy = format!(
            "keep the log for a shorter time, raise METASTORE_BACKUP_LOG_INTERVAL, or allow the \
             sidecar {}MiB and a restore {}MiB",
            advised_memory_mib(SIDECAR_BASE_MIB, segments),
            advised_memory_mib(RESTORE_BASE_MIB, segments)
        );
        fields.backup_keep_log.finding(reason, remedy)
    })
}

/// The advice grows linearly with the number of segments, and is twice the base at
/// [`SEGMENTS_MAX`].
fn advised_memory_mib(base_mib: u128, segments: u128) -> u128 {
    base_mib + (base_mib * segments).div_ceil(SEGMENTS_MAX)
}
