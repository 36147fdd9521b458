//! Reads whether the cluster is a standby, and its newest take-over and hand-over.

use metastore_domain::Fault;
use metastore_domain::role::{HandOver, Standby, TakeOver};

use crate::store::columns::{Column, META_HAND_OVER, META_STANDBY, META_TAKE_OVER};
use crate::store::engine::Reads;
use crate::store::{codec, role};

pub(in crate::store) fn role(reads: &dyn Reads) -> Result<Option<Standby>, Fault> {
    row(reads, META_STANDBY, role::decode_standby)
}

pub(in crate::store) fn take_over(reads: &dyn Reads) -> Result<Option<TakeOver>, Fault> {
    row(reads, META_TAKE_OVER, role::decode_take_over)
}

pub(in crate::store) fn hand_over(reads: &dyn Reads) -> Result<Option<HandOver>, Fault> {
    row(reads, META_HAND_OVER, role::decode_hand_over)
}

/// [`Standby::source_bump`], also after a take-over.
pub(in crate::store) fn source_bump(reads: &dyn Reads) -> Result<Option<i64>, Fault> {
    match role(reads)? {
        Some(standby) => Ok(standby.source_bump),
        None => Ok(take_over(reads)?.and_then(|it| it.source_bump)),
    }
}

fn row<T>(
    reads: &dyn Reads,
    key: &[u8],
    decode: fn(&[u8]) -> Option<T>,
) -> Result<Option<T>, Fault> {
    let damaged = || codec::damaged_row(Column::Meta, key);
    reads.get(Column::Meta, key)?.map(|row| decode(&row).ok_or_else(damaged)).transpose()
}
