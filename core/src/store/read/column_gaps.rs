//! Keeps the gaps of the columns `latest` and `lease_keys` up to date with the store's mutations. A
//! *gap* is a range whose rows were all deleted, and which scans skip (`deleted/gaps.rs`).

use metastore_domain::{Fault, KeyRange, Mutation};

use super::deleted::gaps::Gaps;
use crate::store::codec::lease_key;
use crate::store::columns::Column;
use crate::store::engine::Reads;

#[derive(Debug)]
pub(super) struct ColumnGaps {
    pub(super) latest: Gaps,
    pub(super) lease_keys: Gaps,
}

impl Default for ColumnGaps {
    fn default() -> Self {
        Self { latest: Gaps::of(Column::Latest), lease_keys: Gaps::of(Column::LeaseKeys) }
    }
}

impl ColumnGaps {
    pub(super) fn clear(&self) {
        self.latest.clear();
        self.lease_keys.clear();
    }

    /// Calls [`Gaps::settle`] for both columns.
    pub(super) fn settle(&self, reads: &dyn Reads, revision: i64) -> Result<(), Fault> {
        self.latest.settle(reads, revision)?;
        self.lease_keys.settle(reads, revision)
    }

    /// Records the rows that `mutation` creates or deletes.
    pub(super) fn track(&self, mutation: &Mutation) {
        let Self { latest, lease_keys } = self;
        match mutation {
            Mutation::LogBirth { key, born: true, .. } => latest.track_created(key),
            Mutation::LogBirth { key, born: false, at } => latest.track_deleted(key, at.main),
            Mutation::RemoveLiveRange { first, last } => {
                latest.track_range_of_known_keys(KeyRange::spanning(first.clone(), last));
            }
            Mutation::Attach { lease, key } => lease_keys.track_created(&lease_key(*lease, key)),
            Mutation::Detach { lease, key } => {
                lease_keys.track_possibly_deleted(&lease_key(*lease, key));
            }
            Mutation::DetachUntil { lease, last } => {
                lease_keys
                    .track_range_of_unknown_keys(&lease_key(*lease, &[]), &lease_key(*lease, last));
            }
            _ => {}
        }
    }
}
