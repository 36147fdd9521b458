//! Records each read of an apply job in the member's status, as the start of a new disk call. The
//! status is used to detect a disk that hangs. Without these records, a job that reads many rows
//! would look like one call that never returns.

use bytes::Bytes;
use metastore_domain::{Fault, Order};

use crate::replica::status::{MemberStatus, Operation};
use crate::store::engine::{Pinned, Purpose};
use crate::store::{Column, Cursor, Reads};

/// This many steps of a cursor count as one disk call.
const STEPS_PER_CALL: u32 = 64;

/// Passes reads on to `reads`, and records the start of each one in `status`.
pub(super) struct ReportedReads<'r> {
    pub(super) reads: &'r dyn Reads,
    pub(super) status: &'r MemberStatus,
}

impl ReportedReads<'_> {
    fn begin_call(&self) -> &dyn Reads {
        self.status.set_apply_call(Operation::StoreRead);
        self.reads
    }
}

impl Reads for ReportedReads<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.begin_call().get(column, key)
    }

    fn get_pinned(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, Fault> {
        self.begin_call().get_pinned(column, key)
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        self.begin_call().get_many(column, keys)
    }

    fn get_many_pinned(
        &self,
        column: Column,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<Pinned<'_>>>, Fault> {
        self.begin_call().get_many_pinned(column, keys)
    }

    fn read_ahead(&self, values: &[&[u8]], purpose: Purpose) {
        self.reads.read_ahead(values, purpose);
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let cursor = self.begin_call().cursor_in(order, column, from, to)?;
        Ok(Box::new(ReportedCursor { cursor, status: self.status, steps: 0 }))
    }
}

struct ReportedCursor<'r> {
    cursor: Box<dyn Cursor + 'r>,
    status: &'r MemberStatus,
    steps: u32,
}

impl Cursor for ReportedCursor<'_> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.cursor.row()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        self.steps = (self.steps + 1) % STEPS_PER_CALL;
        if self.steps == 0 {
            self.status.set_apply_call(Operation::StoreRead);
        }
        self.cursor.advance()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.status.set_apply_call(Operation::StoreRead);
        self.cursor.seek(key)
    }
}
