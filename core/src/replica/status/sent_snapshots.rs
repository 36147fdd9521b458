//! Tracks the snapshots that this member sends. A receiver next needs the log entries after its
//! snapshot, so they are kept even if the log exceeds its size limit. Otherwise the receiver would
//! need one snapshot after another.

use parking_lot::Mutex;

/// Time for the receiver to restart. After a complete transfer the log entries stay for this time
/// plus the duration of the transfer.
const RESTART_MS: i64 = 60_000;

/// The transfers that are under way, and those that have ended a short time ago.
#[derive(Debug, Default)]
pub struct SentSnapshots(Mutex<Vec<Transfer>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The newest entry that the snapshot surely includes.
    index: u64,
    began_ms: i64,
    /// The entries stay until then. `None` while the transfer is under way.
    until_ms: Option<i64>,
}

impl SentSnapshots {
    /// A transfer begins, of a snapshot that includes the entry `index`.
    pub fn begin(&self, index: u64, now_ms: i64) -> Transfer {
        let transfer = Transfer { index, began_ms: now_ms, until_ms: None };
        self.0.lock().push(transfer);
        transfer
    }

    /// Ends a transfer. `is_complete`: the receiver has the whole snapshot. Otherwise the receiver
    /// will fetch a newer one, and does not need the log entries.
    pub fn end(&self, transfer: Transfer, is_complete: bool, now_ms: i64) {
        let took_ms = now_ms - transfer.began_ms;
        if let Some(found) = self.0.lock().iter_mut().find(|it| **it == transfer) {
            found.until_ms = Some(if is_complete { now_ms + took_ms + RESTART_MS } else { now_ms });
        }
    }

    /// The index, at most `index`, up to which no receiver needs the log entries.
    pub(crate) fn not_needed(&self, index: u64, now_ms: i64) -> u64 {
        let mut transfers = self.0.lock();
        transfers.retain(|transfer| transfer.until_ms.is_none_or(|until_ms| now_ms < until_ms));
        transfers.iter().map(|transfer| transfer.index).fold(index, u64::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_until_the_member_has_them() {
        let sent = SentSnapshots::default();
        let (first, second) = (sent.begin(50, 0), sent.begin(70, 0));
        assert_eq!(sent.not_needed(100, 1_000_000), 50);
        assert_eq!(sent.not_needed(20, 1_000_000), 20);
        sent.end(first, true, 1_000_000);
        assert_eq!(sent.not_needed(100, 2_059_999), 50, "it has to catch up with a long transfer");
        assert_eq!(sent.not_needed(100, 2_060_000), 70);
        sent.end(second, false, 2_060_000);
        assert_eq!(sent.not_needed(100, 2_060_000), 100, "its snapshot is incomplete");
    }
}
