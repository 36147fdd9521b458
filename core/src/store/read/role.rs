//! Reads whether the cluster is a standby.

use metastore_domain::Fault;
use metastore_domain::standby::Standby;

use crate::store::columns::{Column, META_STANDBY};
use crate::store::engine::Reads;
use crate::store::{codec, standby};

pub(in crate::store) fn role(reads: &dyn Reads) -> Result<Option<Standby>, Fault> {
    let damaged = || codec::damaged_row(Column::Meta, META_STANDBY);
    let row = reads.get(Column::Meta, META_STANDBY)?;
    row.map(|row| standby::decode(&row).ok_or_else(damaged)).transpose()
}
