//! What the leader of a standby reads to compare its keys with the source's.

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_domain::command::KeyChange;
use metastore_domain::follow::Condenser;

use super::reader::Reader;
use crate::store::read::key_history::last_written_keys;

impl Reader {
    /// Adds a part of the revision after the newest one.
    pub fn condense(&self, condenser: &mut Condenser, part: &[KeyChange]) -> Result<(), Fault> {
        // Another leader may replace and compact a value that lies apart meanwhile.
        let _kept = self.keep();
        self.report(self.store.at_one_moment(|rows| condenser.add(rows, part)))
    }

    /// The keys of the last change and of the last put; none without history.
    pub fn last_written_keys(&self) -> Result<Vec<Bytes>, Fault> {
        self.report(self.store.at_one_moment(last_written_keys))
    }
}
