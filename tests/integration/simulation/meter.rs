//! Counts the rows that a member reads and writes, so that the simulator can charge time for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::{Column, Cursor, Engine, Reads};
use metastore_domain::{Fault, Order};

pub(crate) struct Meter {
    engine: Arc<MemoryEngine>,
    rows: AtomicI64,
}

impl Meter {
    pub(crate) fn new(engine: Arc<MemoryEngine>) -> Self {
        Self { engine, rows: AtomicI64::new(0) }
    }

    pub(crate) fn add(&self, rows: usize) {
        self.rows.fetch_add(rows as i64, Ordering::Relaxed);
    }

    /// The rows since the last call.
    pub(crate) fn take(&self) -> i64 {
        self.rows.swap(0, Ordering::Relaxed)
    }
}

impl Reads for Meter {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.add(1);
        self.engine.newest().get(column, key)
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let cursor = self.engine.newest().cursor_in(order, column, from, to)?;
        Ok(Box::new(Metered(cursor, self)))
    }
}

struct Metered<'r>(Box<dyn Cursor + 'r>, &'r Meter);

impl Cursor for Metered<'_> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.0.row()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        self.1.add(1);
        self.0.advance()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.1.add(1);
        self.0.seek(key)
    }
}
