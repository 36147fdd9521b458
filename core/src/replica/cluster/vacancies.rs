//! Searches the unapplied log entries for a command that *contests* a vacancy.
//!
//! A vacancy is a voter that was added to the member list but has not started. Its id may be given
//! to a new member even while the cluster has no leader (`domain/src/vacancy.rs`). That is safe
//! only if the list of voters is current. An entry contests the vacancy if it may have ended the
//! vacancy at other members, for example by changing the voters.

use metastore_domain::Fault;
use metastore_domain::vacancy::Vacancy;

use crate::raft::{Driver, LogPosition, payload};
use crate::store::Applied;

/// The result of the search so far. It is kept between calls, so that each entry is read only once.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// The applied index at which the search began.
    applied: u64,
    /// The last entry that was read.
    until: LogPosition,
    is_contested: bool,
}

impl Scan {
    /// Reads the entries that were not read yet, and returns whether any entry after `applied`
    /// contests `vacancy`. The vacancy must be derived from the member list at `applied`.
    pub(crate) fn contests(
        &mut self,
        vacancy: &Vacancy,
        driver: &mut Driver,
        applied: Applied,
    ) -> Result<bool, Fault> {
        // The search starts over if more entries were applied, or if an entry that it has read is
        // no longer in the log.
        if self.applied != applied.index || !driver.has_entry(self.until) {
            let until = LogPosition { index: applied.index, term: applied.term };
            *self = Self { applied: applied.index, until, is_contested: false };
        }
        while !self.is_contested && self.until.index < driver.last_index() {
            for entry in driver.entries_from(self.until.index + 1)? {
                self.until = LogPosition { index: entry.index, term: entry.term };
                if !entry.payload.is_empty() {
                    self.is_contested |=
                        vacancy.is_contested_by(&payload::decode(entry.payload)?.command);
                }
            }
        }
        Ok(self.is_contested)
    }
}
