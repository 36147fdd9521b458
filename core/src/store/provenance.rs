//! Records where a restore has taken the data from, so that the new cluster does not back up in
//! plain text what was encrypted before.
//!
//! Only a restore writes the row. Snapshots carry it to every member that joins later.

use metastore_domain::Fault;

use super::batch::Batch;
use super::codec::damaged_row;
use super::columns::{Column, META_PROVENANCE};
use super::engine::Reads;

const ENCRYPTED: u8 = 1;
const UNKNOWN: u8 = 2;

/// What is known about the encryption of the data's earlier backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provenance {
    /// The data was never restored, or was restored from backups in plain text.
    Plain,
    /// The data was restored from encrypted backups, or from a copy of such data.
    Encrypted,
    /// The data was restored from a source that says nothing about its backups, such as a snapshot
    /// file.
    Unknown,
}

impl Provenance {
    pub fn read(reads: &dyn Reads) -> Result<Self, Fault> {
        match reads.get(Column::Meta, META_PROVENANCE)?.as_deref() {
            None => Ok(Self::Plain),
            Some([ENCRYPTED]) => Ok(Self::Encrypted),
            Some([UNKNOWN]) => Ok(Self::Unknown),
            Some(_) => Err(damaged_row(Column::Meta, META_PROVENANCE)),
        }
    }

    /// A batch that replaces the row.
    pub fn to_batch(self) -> Batch {
        let mut batch = Batch::default();
        match self {
            Self::Plain => batch.delete(Column::Meta, &[META_PROVENANCE]),
            Self::Encrypted => batch.put(Column::Meta, &[META_PROVENANCE], &[&[ENCRYPTED]]),
            Self::Unknown => batch.put(Column::Meta, &[META_PROVENANCE], &[&[UNKNOWN]]),
        }
        batch
    }
}
