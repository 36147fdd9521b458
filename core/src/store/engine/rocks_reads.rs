//! Reads from RocksDB: of the newest rows, of a snapshot, and with a cursor.

use std::path::Path;

use bytes::Bytes;
use metastore_domain::{Fault, Order};
use rocksdb::{
    ColumnFamily, DB, DBAccess, DBPinnableSlice, DBRawIteratorWithThreadMode, ReadOptions,
};

use super::super::interface::{Cursor, Pinned, Purpose, Reads};
use super::super::rocks_hiding::Moment;
use super::RocksEngine;
use crate::store::columns::Column;

impl RocksEngine {
    /// Returns the column family for a lookup of `key_count` keys. Lookups in `latest` are also
    /// counted, because the mix of reads and writes decides when its level 0 is compacted.
    fn family_for_lookups(&self, column: Column, key_count: usize) -> Result<&ColumnFamily, Fault> {
        if column == Column::Latest {
            self.level_zero.record_lookups(key_count);
        }
        self.family(column)
    }

    /// Looks up `keys`, which must be in ascending order, and applies `convert` to each row that
    /// exists.
    fn multi_get<'e, T>(
        &'e self,
        column: Column,
        keys: &[&[u8]],
        mut options: ReadOptions,
        convert: impl Fn(DBPinnableSlice<'e>) -> T,
    ) -> Result<Vec<Option<T>>, Fault> {
        const ARE_SORTED: bool = true;
        // A list or a watch reads each large value only once, so those values are not cached.
        options.fill_cache(column != Column::Values);
        let family = self.family_for_lookups(column, keys.len())?;
        let read =
            || self.db.batched_multi_get_cf_opt(family, keys.iter().copied(), ARE_SORTED, &options);
        let found = match column {
            Column::Values => self.read_ahead.run_and_record_misses(keys.len(), read),
            _ => read(),
        };
        let mut rows = Vec::with_capacity(keys.len());
        for row in found {
            rows.push(row.map_err(|error| self.fault(&error))?.map(&convert));
        }
        Ok(rows)
    }
}

/// Reads a row of `values` only to bring it into the page cache. An error is ignored, because the
/// read that needs the row will report it.
pub(super) fn load_value(db: &DB, key: &[u8]) {
    if let Some(family) = db.cf_handle(Column::Values.name()) {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        drop(db.get_pinned_cf_opt(family, key, &options));
    }
}

impl Reads for RocksEngine {
    fn directory(&self) -> Option<&Path> {
        Some(self.db.path())
    }

    fn scan<'r>(
        &'r self,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let iterator = self.db.raw_iterator_cf_opt(self.family(column)?, scan_options(from, to));
        Ok(Box::new(RocksCursor::new(self, iterator, column, Order::Ascending, from)?))
    }

    fn get_pinned(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, Fault> {
        let found = self.db.get_pinned_cf(self.family_for_lookups(column, 1)?, key);
        Ok(found.map_err(|error| self.fault(&error))?.map(|row| Box::new(row) as _))
    }

    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let found = self.db.get_pinned_cf(self.family_for_lookups(column, 1)?, key);
        Ok(found.map_err(|error| self.fault(&error))?.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        self.multi_get(column, keys, ReadOptions::default(), |row| Bytes::copy_from_slice(&row))
    }

    fn get_many_pinned(
        &self,
        column: Column,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<Pinned<'_>>>, Fault> {
        self.multi_get(column, keys, ReadOptions::default(), |row| Box::new(row) as _)
    }

    fn read_ahead(&self, values: &[&[u8]], purpose: Purpose) {
        self.read_ahead.request(values, purpose);
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let iterator =
            self.db.raw_iterator_cf_opt(self.family(column)?, cursor_options(order, from, to));
        Ok(Box::new(RocksCursor::new(self, iterator, column, order, from)?))
    }
}

pub(super) struct RocksSnapshot<'e> {
    engine: &'e RocksEngine,
    moment: Moment<'e>,
}

impl<'e> RocksSnapshot<'e> {
    pub(super) fn of(engine: &'e RocksEngine) -> Self {
        Self { engine, moment: engine.hiding.snapshot(&engine.db) }
    }

    fn options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_snapshot(self.moment.get());
        options
    }
}

impl Reads for RocksSnapshot<'_> {
    fn directory(&self) -> Option<&Path> {
        self.engine.directory()
    }

    fn scan<'r>(
        &'r self,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let family = self.engine.family(column)?;
        let iterator = self.moment.get().raw_iterator_cf_opt(family, scan_options(from, to));
        Ok(Box::new(RocksCursor::new(self.engine, iterator, column, Order::Ascending, from)?))
    }

    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.get_pinned(column, key)?.map(|row| Bytes::copy_from_slice((*row).as_ref())))
    }

    fn get_pinned(&self, column: Column, key: &[u8]) -> Result<Option<Pinned<'_>>, Fault> {
        let found =
            self.moment.get().get_pinned_cf(self.engine.family_for_lookups(column, 1)?, key);
        Ok(found.map_err(|error| self.engine.fault(&error))?.map(|row| Box::new(row) as _))
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        self.engine.multi_get(column, keys, self.options(), |row| Bytes::copy_from_slice(&row))
    }

    fn get_many_pinned(
        &self,
        column: Column,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<Pinned<'_>>>, Fault> {
        self.engine.multi_get(column, keys, self.options(), |row| Box::new(row) as _)
    }

    fn read_ahead(&self, values: &[&[u8]], purpose: Purpose) {
        self.engine.read_ahead(values, purpose);
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let family = self.engine.family(column)?;
        let iterator =
            self.moment.get().raw_iterator_cf_opt(family, cursor_options(order, from, to));
        Ok(Box::new(RocksCursor::new(self.engine, iterator, column, order, from)?))
    }
}

/// The options of an ascending cursor whose blocks are not added to the block cache.
fn scan_options(from: &[u8], to: Option<&[u8]>) -> ReadOptions {
    let mut options = cursor_options(Order::Ascending, from, to);
    options.fill_cache(false);
    options
}

/// The options of a cursor from `from` to `to`. An ascending cursor gets no lower bound, because it
/// starts with a seek to `from`.
fn cursor_options(order: Order, from: &[u8], to: Option<&[u8]>) -> ReadOptions {
    let mut options = ReadOptions::default();
    if order == Order::Descending {
        options.set_iterate_lower_bound(from);
    }
    if let Some(to) = to {
        options.set_iterate_upper_bound(to);
    }
    options
}

struct RocksCursor<'r, D: DBAccess> {
    engine: &'r RocksEngine,
    iterator: DBRawIteratorWithThreadMode<'r, D>,
    column: Column,
    order: Order,
    /// The number of rows that the cursor has advanced. It is reported when the cursor is dropped.
    steps: usize,
}

impl<D: DBAccess> Drop for RocksCursor<'_, D> {
    fn drop(&mut self) {
        if self.column == Column::Latest {
            // The first seek costs as much as a lookup.
            self.engine.level_zero.record_lookups(1);
            self.engine.level_zero.record_scan(self.steps);
        }
    }
}

impl<'r, D: DBAccess> RocksCursor<'r, D> {
    /// Positions `iterator` on its first row. It must have been created with the cursor's bounds.
    fn new(
        engine: &'r RocksEngine,
        mut iterator: DBRawIteratorWithThreadMode<'r, D>,
        column: Column,
        order: Order,
        from: &[u8],
    ) -> Result<Self, Fault> {
        match order {
            Order::Ascending => iterator.seek(from),
            Order::Descending => iterator.seek_to_last(),
        }
        let cursor = Self { engine, iterator, column, order, steps: 0 };
        cursor.check()?;
        Ok(cursor)
    }

    /// Fails if the iterator has met an error. An iterator becomes invalid both at its end and
    /// after an error, and only its status tells them apart.
    fn check(&self) -> Result<(), Fault> {
        if self.iterator.valid() {
            return Ok(());
        }
        self.iterator.status().map_err(|error| self.engine.fault(&error))
    }
}

impl<D: DBAccess> Cursor for RocksCursor<'_, D> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.iterator.item()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        self.steps += 1;
        match self.order {
            Order::Ascending => self.iterator.next(),
            Order::Descending => self.iterator.prev(),
        }
        self.check()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        match self.order {
            Order::Ascending => self.iterator.seek(key),
            Order::Descending => self.iterator.seek_for_prev(key),
        }
        self.check()
    }
}
