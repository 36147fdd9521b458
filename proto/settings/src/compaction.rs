//! Computes the revision up to which history may be compacted, without any I/O. The sidecar uses
//! this policy, and so does a core that runs without a sidecar.
//!
//! The policy keeps a number of revisions and a duration of history. A revision stays if either
//! rule keeps it.
//!
//! The duration is measured with *time marks*. A mark is stored in the replicated store, and
//! records which revision was current at a given time. Core reports the present time by the same
//! clock, so a restart of the sidecar, a change of leader or a change of the system clock does not
//! move the window (docs/design/replication.md#time).
//!
//! The policy compacts to the newest mark that is older than the window, so every revision that was
//! current at some moment in the window stays. Marks are at least ten seconds apart, and core thins
//! out old marks, so history may be kept longer than necessary.

use std::time::Duration;

use metastore_messages::admin::{History, ObserveRequest, ObserveResponse, Retention, TimeMark};

use crate::{CompactionChoice, CompactionSettings, Settings, ValueSource};

/// The oldest readable revision of a store that was never compacted.
const FIRST_REVISION: i64 = 1;
/// The history that stays while core is short of disk space. A watcher that reconnects within this
/// time can still resume from its revision.
const URGENT_WINDOW: Duration = Duration::from_secs(10);
/// The delay of the first compaction after a start or a change of the settings, unless the check
/// interval is shorter. It gives core time to become ready, and is short enough that a process
/// which restarts every minute still compacts.
pub const FIRST_RUN: Duration = Duration::from_secs(30);

/// The policy while core is short of disk space: keep at most 10 s of history. Core refuses deletes
/// and keeps expired leases until a compaction frees space.
pub fn urgent(settings: &CompactionSettings) -> CompactionSettings {
    let keep_duration = settings.keep_duration.min(URGENT_WINDOW);
    CompactionSettings { keep_revisions: 0, keep_duration, ..settings.clone() }
}

/// The policy of a sidecar whose core has sent `response`. A retention of 0 turns compaction off
/// even if only core was given it, as happens with a flag.
pub fn of_sidecar(
    own: &CompactionSettings,
    response: Option<&ObserveResponse>,
) -> CompactionSettings {
    let is_stopped_by_core =
        own.choice != CompactionChoice::Compact && response.is_some_and(|it| it.keeps_all_history);
    CompactionSettings { auto_compact: own.auto_compact && !is_stopped_by_core, ..own.clone() }
}

/// Converts the settings to the message in which members report them to each other.
pub fn retention(settings: &CompactionSettings) -> Retention {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Retention {
        auto_compact: settings.auto_compact,
        keep_revisions: settings.keep_revisions,
        keep_duration_ms: ms(settings.keep_duration),
        check_interval_ms: ms(settings.check_interval),
    }
}

/// Returns the retention that a member reports. `core` contains core's settings, and `last_call` is
/// the sidecar's latest request, which contains the sidecar's retention.
///
/// The two can differ, for example if core has reloaded its settings since that request. If core
/// has an explicit retention, the result keeps whatever either process keeps. If core has only its
/// defaults, the sidecar's retention applies, because the operator may have configured only the
/// sidecar.
pub fn of_member(core: &Settings, last_call: Option<&ObserveRequest>) -> Retention {
    let core_policy = &core.sidecar.compaction;
    let Some(last_call) = last_call else { return retention(core_policy) };
    let sidecar_retention = last_call.retention.unwrap_or_default();
    match keeping_both(core_policy, &sidecar_retention) {
        // One of the two processes has automatic compaction turned off.
        None => Retention { auto_compact: false, ..sidecar_retention },
        Some(merged) if has_explicit_retention(core) => retention(&merged),
        Some(_) => sidecar_retention,
    }
}

/// Whether the operator has set a retention, either with etcd's setting
/// METASTORE_AUTO_COMPACTION_RETENTION (`has_retention`) or with one of the two below.
fn has_explicit_retention(settings: &Settings) -> bool {
    settings.sidecar.compaction.has_retention
        || settings.effective.iter().any(|setting| {
            ["METASTORE_KEEP_REVISIONS", "METASTORE_KEEP_DURATION"].contains(&setting.variable.name)
                && setting.source != ValueSource::Default
        })
}

/// Merges two policies into one that keeps whatever either keeps. Returns `None` if either has
/// automatic compaction turned off.
pub fn keeping_both(own: &CompactionSettings, other: &Retention) -> Option<CompactionSettings> {
    (own.auto_compact && other.auto_compact).then(|| CompactionSettings {
        keep_revisions: own.keep_revisions.max(other.keep_revisions),
        keep_duration: own.keep_duration.max(Duration::from_millis(other.keep_duration_ms)),
        check_interval: own.check_interval.max(Duration::from_millis(other.check_interval_ms)),
        ..own.clone()
    })
}

/// Measures how far compaction lags. Supposes that a compaction ran `ago` before now, and returns
/// how many of the revisions that it would have removed are still readable. Returns `None` if there
/// are none, or if no mark is that old.
pub fn overdue(history: &History, settings: &CompactionSettings, ago: Duration) -> Option<u64> {
    let then_ms = time_before(ago, history.now_ms);
    let revision_then = revision_at(&history.marks, then_ms)?;
    let history_then = History { revision: revision_then, ..history.clone() };
    let target_then = target(&history_then, settings, then_ms)?;
    Some(removed(history, target_then))
}

/// The revision to compact to: it stays readable, older ones do not. `None` if there is nothing to
/// compact. `at_ms` is the time of the compaction, normally `history.now_ms`.
pub fn target(history: &History, settings: &CompactionSettings, at_ms: i64) -> Option<i64> {
    let by_count = history.revision.saturating_sub(settings.keep_revisions);
    let by_time = if settings.keep_duration.is_zero() {
        by_count
    } else {
        revision_at(&history.marks, time_before(settings.keep_duration, at_ms))?
    };
    let target = by_count.min(by_time);
    (target > oldest_readable(history)).then_some(target)
}

/// The number of revisions that a compaction to `target` removes.
pub fn removed(history: &History, target: i64) -> u64 {
    u64::try_from(target.saturating_sub(oldest_readable(history))).unwrap_or(0)
}

/// The oldest readable revision.
fn oldest_readable(history: &History) -> i64 {
    history.compacted_revision.max(FIRST_REVISION)
}

fn time_before(ago: Duration, moment_ms: i64) -> i64 {
    moment_ms.saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX))
}

/// Returns the revision of the last mark that was made at or before `moment_ms`, or `None` if all
/// marks are later.
///
/// Marks are ordered by creation, not by time: a store may still contain marks that were stamped
/// with a wall clock, and go backward. The search therefore runs from the end instead of bisecting.
fn revision_at(marks: &[TimeMark], moment_ms: i64) -> Option<i64> {
    let mark = marks.iter().rev().find(|mark| mark.unix_ms <= moment_ms);
    mark.map(|mark| mark.revision)
}

#[cfg(test)]
#[path = "compaction_tests.rs"]
mod tests;
