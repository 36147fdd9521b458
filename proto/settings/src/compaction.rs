//! The revision up to which history may be compacted. Pure. The sidecar compacts by this rule,
//! and so does a core without a sidecar.
//!
//! Two rules hold at the same time: a number of revisions and a duration. What either of them keeps
//! stays. Times come from the time marks in the replicated store, and core reports the present time
//! by the same clock: a restart of the sidecar, a change of leader or a change of the system clock
//! does not move the window (docs/design/replication.md#time).
//!
//! A mark says that a revision was readable at a time. All later revisions are younger than the
//! mark. The policy therefore compacts to the newest mark that is older than the window: each
//! revision that was the newest one at some moment of the window stays. Marks are at least ten
//! seconds apart, and core thins out old ones, so the policy may keep the history between two marks
//! longer than it must.

use std::time::Duration;

use metastore_messages::admin::{History, ObserveRequest, Retention, TimeMark};

use crate::{CompactionSettings, Settings, ValueSource};

/// The oldest readable revision of a store that was never compacted.
const FIRST: i64 = 1;
/// History that stays while core is short of disk space: a watcher that connects again within this
/// time finds its revision.
const URGENT_WINDOW: Duration = Duration::from_secs(10);
/// The time from a start or a change of the settings to the first run, unless the interval is
/// shorter. Core gets ready meanwhile, and a process that restarts each minute still compacts.
pub const FIRST_RUN: Duration = Duration::from_secs(30);

/// The policy while core is short of disk space: keep at most 10 s of history. Core refuses deletes
/// and keeps expired leases until a compaction frees space.
pub fn urgent(settings: &CompactionSettings) -> CompactionSettings {
    let keep_duration = settings.keep_duration.min(URGENT_WINDOW);
    CompactionSettings { keep_revisions: 0, keep_duration, ..settings.clone() }
}

/// The settings as members report them to each other.
pub fn retention(settings: &CompactionSettings) -> Retention {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Retention {
        auto_compact: settings.auto_compact,
        keep_revisions: settings.keep_revisions,
        keep_duration_ms: ms(settings.keep_duration),
        check_interval_ms: ms(settings.check_interval),
    }
}

/// The retention of a member whose core has these settings, and whose sidecar made `last_call`.
/// Core may have reloaded its settings since then, so it keeps what either keeps. Core's defaults
/// do not count, because only the sidecar may have been given the settings.
///
/// `None` if the sidecar is of a release that does not report its retention.
pub fn of_member(core: &Settings, last_call: Option<&ObserveRequest>) -> Option<Retention> {
    let own = &core.sidecar.compaction;
    let Some(last_call) = last_call else { return Some(retention(own)) };
    let sent = last_call.retention?;
    let is_set = own.has_retention
        || core.effective.iter().any(|setting| {
            ["METASTORE_KEEP_REVISIONS", "METASTORE_KEEP_DURATION"].contains(&setting.variable.name)
                && setting.source != ValueSource::Default
        });
    Some(match longer(own, &sent) {
        None => Retention { auto_compact: false, ..sent },
        Some(longer) if is_set => retention(&longer),
        Some(_) => sent,
    })
}

/// The policy that keeps whatever either member keeps; `None` if compaction is off at either.
pub fn longer(own: &CompactionSettings, other: &Retention) -> Option<CompactionSettings> {
    (own.auto_compact && other.auto_compact).then(|| CompactionSettings {
        keep_revisions: own.keep_revisions.max(other.keep_revisions),
        keep_duration: own.keep_duration.max(Duration::from_millis(other.keep_duration_ms)),
        check_interval: own.check_interval.max(Duration::from_millis(other.check_interval_ms)),
        ..own.clone()
    })
}

/// The number of revisions that are still readable although a run would have removed them `ago`.
pub fn overdue(history: &History, settings: &CompactionSettings, ago: Duration) -> Option<u64> {
    let then_ms = moment(ago, history.now_ms);
    let then = History { revision: newest_then(&history.marks, then_ms)?, ..history.clone() };
    Some(removed(history, target(&then, settings, then_ms)?))
}

/// The revision to compact to: it stays readable, older ones do not. `None` if there is nothing to
/// compact. `now_ms` is the result of [`now_ms`].
pub fn target(history: &History, settings: &CompactionSettings, now_ms: i64) -> Option<i64> {
    let by_count = history.revision.saturating_sub(settings.keep_revisions);
    let by_time = if settings.keep_duration.is_zero() {
        by_count
    } else {
        newest_then(&history.marks, moment(settings.keep_duration, now_ms))?
    };
    let target = by_count.min(by_time);
    (target > oldest(history)).then_some(target)
}

/// The number of revisions that a compaction to `target` removes.
pub fn removed(history: &History, target: i64) -> u64 {
    u64::try_from(target.saturating_sub(oldest(history))).unwrap_or(0)
}

/// The present time by the clock of the marks. A core that does not send it is older than this
/// sidecar and makes marks by its wall clock: then the sidecar uses its own wall clock.
pub fn now_ms(history: &History, wall_ms: i64) -> i64 {
    if history.now_ms > 0 { history.now_ms } else { wall_ms }
}

/// The oldest readable revision.
fn oldest(history: &History) -> i64 {
    history.compacted_revision.max(FIRST)
}

fn moment(ago: Duration, now_ms: i64) -> i64 {
    now_ms.saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX))
}

/// The revision of the newest mark that is not younger than a moment; `None` if all marks are
/// younger.
///
/// Marks are in the order of their creation. Marks by the wall clock of an older core may go back
/// in time; then the last one that is old enough is right by the present clock.
fn newest_then(marks: &[TimeMark], moment_ms: i64) -> Option<i64> {
    let mark = marks.iter().rev().find(|mark| mark.unix_ms <= moment_ms);
    mark.map(|mark| mark.revision)
}

#[cfg(test)]
#[path = "compaction_tests.rs"]
mod tests;
