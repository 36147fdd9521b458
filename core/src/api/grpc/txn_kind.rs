//! Tells from its bytes whether a transaction only reads, before it is decoded.

use crate::api::wire::fields::fields;

/// Whether an encoded transaction has only ranges.
pub(super) fn only_reads(txn: &[u8]) -> bool {
    /// `success` and `failure` of a `TxnRequest`.
    const BRANCHES: std::ops::RangeInclusive<u32> = 2..=3;
    /// `request_range` of a `RequestOp`.
    const RANGE: u32 = 1;
    fields(txn)
        .filter(|(tag, _)| BRANCHES.contains(tag))
        .all(|(_, operation)| fields(operation).all(|(tag, _)| tag == RANGE))
}
