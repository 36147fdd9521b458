//! Reads the cluster's role from the column `meta`.
//!
//! A *standby* is a live copy of another cluster, its *source*. A *take-over* makes the standby
//! writable in place of its source, and a *hand-over* is the source's part in a take-over. Only the
//! newest take-over and the newest hand-over are stored.

use metastore_domain::Fault;
use metastore_domain::role::{HandOver, Standby, TakeOver};

use crate::store::columns::{Column, META_HAND_OVER, META_STANDBY, META_TAKE_OVER};
use crate::store::engine::Reads;
use crate::store::{codec, role};

/// Returns `None` if the cluster is not a standby.
pub(in crate::store) fn standby(reads: &dyn Reads) -> Result<Option<Standby>, Fault> {
    read_row(reads, META_STANDBY, role::decode_standby)
}

pub(in crate::store) fn take_over(reads: &dyn Reads) -> Result<Option<TakeOver>, Fault> {
    read_row(reads, META_TAKE_OVER, role::decode_take_over)
}

pub(in crate::store) fn hand_over(reads: &dyn Reads) -> Result<Option<HandOver>, Fault> {
    read_row(reads, META_HAND_OVER, role::decode_hand_over)
}

/// Returns the revision to which a restore by `etcdutl` has raised the source, if any
/// ([`Standby::source_bump`]). After a take-over, the value comes from the take-over's record.
pub(in crate::store) fn source_bump(reads: &dyn Reads) -> Result<Option<i64>, Fault> {
    match standby(reads)? {
        Some(standby) => Ok(standby.source_bump),
        None => Ok(take_over(reads)?.and_then(|it| it.source_bump)),
    }
}

fn read_row<T>(
    reads: &dyn Reads,
    key: &[u8],
    decode: fn(&[u8]) -> Option<T>,
) -> Result<Option<T>, Fault> {
    let damaged = || codec::damaged_row(Column::Meta, key);
    reads.get(Column::Meta, key)?.map(|row| decode(&row).ok_or_else(damaged)).transpose()
}
