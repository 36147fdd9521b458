//! The replica's part in uploading the raft log for backups. The sidecar stores the log in an
//! object store. The replica keeps the entries that are not stored yet, and reads them for the
//! sidecar.

use metastore_domain::Fault;

use crate::raft::Driver;
use crate::replica::config::ReplicaConfig;
use crate::replica::read::log_reads::LogBatch;
use crate::replica::status::MemberStatus;
use crate::replica::status::reservations::Level;

/// The limits of one batch that is read. Such a batch costs the consensus thread as much as one
/// message to a follower.
const ENTRIES_MAX: u64 = 4096;
const BYTES_MAX: u64 = 1 << 20;

/// Truncates the log up to `index`, but keeps the entries that are not stored yet, unless the disk
/// is low on space.
///
/// If these entries make the log exceed its size limit, those before the newest backup are given up
/// first, and then all of them. As an exception, the entries after a current or recent backup may
/// exceed the limit while disk space is ample.
pub(super) fn truncate(
    driver: &mut Driver,
    index: u64,
    config: &ReplicaConfig,
    status: &MemberStatus,
    now_ms: i64,
) -> Result<(), Fault> {
    let keep = config.snapshot_catchup_entries;
    if status.stored_log.is_enabled(now_ms) && status.space.level() != Level::Low {
        let is_ample = status.space.level() == Level::Ample;
        let follows_backup = is_ample && status.stored_log.has_running_or_recent_backup(now_ms);
        // The second attempt gives up the entries before the newest backup.
        let limits = status.stored_log.truncation_limits();
        let stored = limits.without_gap;
        let backed_up = limits.without_gap_after_backup;
        for (not_needed, may_be_long) in [(stored, false), (backed_up, follows_backup)] {
            driver.truncate(index.min(not_needed), keep)?;
            if index <= not_needed || may_be_long || driver.log_bytes() <= config.log_bytes_max {
                status.stored_log.set_deferred_truncation(index > not_needed);
                return Ok(());
            }
        }
    }
    status.stored_log.set_deferred_truncation(false);
    driver.truncate(index, keep)
}

/// Reads entries from `from_index` on. The store is at `applied_index` and `revision`.
pub(super) fn read(
    driver: &mut Driver,
    from_index: u64,
    applied_index: u64,
    revision: i64,
) -> Result<LogBatch, Fault> {
    let first_index = driver.first_index();
    let (previous_term, entries) = if (first_index..=applied_index).contains(&from_index) {
        let end = (applied_index + 1).min(from_index + ENTRIES_MAX);
        driver.read(from_index..end, BYTES_MAX)?
    } else {
        (0, Vec::new())
    };
    Ok(LogBatch { entries, previous_term, first_index, applied_index, revision })
}
