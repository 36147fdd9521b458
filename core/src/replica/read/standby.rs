//! What the leader of a standby reads to compare its keys with the source's.

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_domain::command::KeyChange;
use metastore_domain::standby::Condenser;

use super::reader::Reader;
use crate::store::read::key_history::{key_written_at, last_written_keys};

impl Reader {
    /// Adds a part of the revision after the newest one.
    pub fn condense(&self, condenser: &mut Condenser, part: &[KeyChange]) -> Result<(), Fault> {
        // Another leader may replace and compact a value that lies apart meanwhile.
        let _kept = self.keep();
        self.report(self.store.at_one_moment(|rows| condenser.add(rows, part)))
    }

    /// The first key that a client has changed at `revision`, if the history shows one.
    pub fn key_written_at(&self, revision: i64) -> Result<Option<Bytes>, Fault> {
        self.report(self.store.at_one_moment(|rows| key_written_at(rows, revision)))
    }

    /// The keys of the last change and of the last put; none without history.
    pub fn last_written_keys(&self) -> Result<Vec<Bytes>, Fault> {
        self.report(self.store.at_one_moment(last_written_keys))
    }
}
