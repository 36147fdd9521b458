//! A storage engine in memory, for tests and for the simulator. A simulated crash may lose the
//! batches that were not flushed, beginning with the newest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::{Fault, Order};
use parking_lot::Mutex;

use super::interface::{Cursor, Engine, Reads, TableFile};
use crate::disk::faults::damaged;
use crate::store::batch::{Batch, WriteRef};
use crate::store::codec;
use crate::store::columns::Column;

const COLUMNS: usize = Column::ALL.len();
/// [`Engine::files`] reports each run of this many rows as one file.
const FILE_ROWS: usize = 4;

type Rows = BTreeMap<Vec<u8>, Bytes>;

/// All columns at one moment.
#[derive(Debug, Clone, Default)]
struct Columns {
    rows: [Arc<Rows>; COLUMNS],
    damage: Damage,
}

/// The rows that cannot be read: the number of the column, and the key.
type Damage = Arc<BTreeSet<(usize, Vec<u8>)>>;

/// Fails if the row was marked as damaged.
fn check_undamaged(damage: &Damage, column: Column, key: &[u8]) -> Result<(), Fault> {
    if !damage.is_empty() && damage.contains(&(column as usize, key.to_vec())) {
        return Err(damaged(format!("a block of the column {} is damaged", column.name()))
            .into_damaged_rows());
    }
    Ok(())
}

#[derive(Debug, Default)]
struct State {
    newest: Columns,
    flushed: Columns,
    /// The batches since the last flush, in order.
    unflushed: Vec<Batch>,
    /// What snapshots show while writes are hidden.
    before_hidden: Option<Columns>,
}

impl State {
    fn all_flushed(columns: Columns) -> Self {
        Self { newest: columns.clone(), flushed: columns, ..Self::default() }
    }

    fn visible(&self) -> Columns {
        self.before_hidden.as_ref().unwrap_or(&self.newest).clone()
    }
}

#[derive(Debug, Default)]
pub struct MemoryEngine {
    state: Mutex<State>,
}

impl MemoryEngine {
    /// Simulates a crash. The first `kept` batches since the last flush survive, as if the engine
    /// had flushed them by itself.
    pub fn crash(&self, kept: usize) {
        let mut state = self.state.lock();
        let mut survived = state.flushed.clone();
        for batch in state.unflushed.iter().take(kept) {
            survived.apply(batch);
        }
        *state = State::all_flushed(survived);
    }

    /// Like [`Self::crash`], but simulates a bug in which the columns are not flushed atomically:
    /// the column `torn` keeps the first `kept_of_torn` batches instead of the first `kept`.
    #[cfg(debug_assertions)]
    pub fn crash_unevenly(&self, kept: usize, torn: Column, kept_of_torn: usize) {
        let torn_rows = {
            let state = self.state.lock();
            let mut survived = state.flushed.clone();
            for batch in state.unflushed.iter().take(kept_of_torn) {
                survived.apply(batch);
            }
            Arc::clone(survived.rows(torn))
        };
        self.crash(kept);
        let mut state = self.state.lock();
        let State { newest, flushed, .. } = &mut *state;
        for columns in [newest, flushed] {
            *columns.rows_mut(torn) = Rows::clone(&torn_rows);
        }
    }

    /// Marks a row as damaged, like a flipped bit in a table file. Reads of that row and
    /// [`Engine::verify`] then fail, even after a crash and in a copy. All other calls still
    /// succeed.
    pub fn damage(&self, column: Column, key: &[u8]) {
        let mut state = self.state.lock();
        let State { newest, flushed, .. } = &mut *state;
        for columns in [newest, flushed] {
            Arc::make_mut(&mut columns.damage).insert((column as usize, key.to_vec()));
        }
    }

    /// Another engine with the same visible rows, all of them flushed.
    pub fn copy(&self) -> Self {
        Self { state: Mutex::new(State::all_flushed(self.state.lock().visible())) }
    }

    /// The number of batches that a crash may lose.
    pub fn unflushed(&self) -> usize {
        self.state.lock().unflushed.len()
    }

    /// Removes rows for good: a crash does not bring them back.
    fn remove(&self, column: Column, is_dropped: impl Fn(&[u8]) -> bool) {
        let mut state = self.state.lock();
        let State { newest, flushed, .. } = &mut *state;
        for columns in [newest, flushed] {
            columns.rows_mut(column).retain(|key, _| !is_dropped(key));
        }
    }
}

impl Columns {
    #[expect(clippy::indexing_slicing, reason = "the array has an element for every column")]
    fn rows(&self, column: Column) -> &Arc<Rows> {
        &self.rows[column as usize]
    }

    #[expect(clippy::indexing_slicing, reason = "the array has an element for every column")]
    fn rows_mut(&mut self, column: Column) -> &mut Rows {
        Arc::make_mut(&mut self.rows[column as usize])
    }

    fn apply(&mut self, batch: &Batch) {
        for (column, write) in batch.iter() {
            let rows = self.rows_mut(column);
            match write {
                WriteRef::Put { key, value } => {
                    rows.insert(key.to_vec(), Bytes::copy_from_slice(value));
                }
                WriteRef::Delete { key } => {
                    rows.remove(key);
                }
                WriteRef::DeleteRange { from, to } => {
                    rows.retain(|key, _| key.as_slice() < from || key.as_slice() >= to);
                }
            }
        }
    }
}

impl Engine for MemoryEngine {
    fn write(&self, batch: &Batch) -> Result<(), Fault> {
        let mut state = self.state.lock();
        state.newest.apply(batch);
        state.unflushed.push(batch.clone());
        Ok(())
    }

    fn flush(&self) -> Result<(), Fault> {
        let mut state = self.state.lock();
        state.flushed = state.newest.clone();
        state.unflushed.clear();
        Ok(())
    }

    fn get_durable(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.state.lock().flushed.get(column, key)
    }

    fn newest(&self) -> &dyn Reads {
        self
    }

    fn snapshot(&self) -> Box<dyn Reads + '_> {
        Box::new(self.state.lock().visible())
    }

    fn hide_writes(&self) {
        let mut state = self.state.lock();
        state.before_hidden = Some(state.newest.clone());
    }

    fn show_writes(&self) {
        self.state.lock().before_hidden = None;
    }

    fn release_history(&self, revision: i64) {
        self.remove(Column::History, |key| {
            codec::split_history_key(key).is_some_and(|(_, ended_at)| ended_at.main <= revision)
        });
    }

    /// Does nothing: [`Self::release_history`] has removed the rows already.
    fn drop_released_history(&self) -> Result<(), Fault> {
        Ok(())
    }

    fn drop_until(&self, column: Column, last: &[u8]) -> Result<(), Fault> {
        self.remove(column, |row| row <= last);
        Ok(())
    }

    fn files(&self, column: Column) -> Result<Vec<TableFile>, Fault> {
        let rows = Arc::clone(self.state.lock().flushed.rows(column));
        let keys: Vec<_> = rows.keys().map(|key| Bytes::copy_from_slice(key)).collect();
        let file = |keys: &[Bytes]| {
            let first = keys.first()?.clone();
            let last = keys.last()?.clone();
            let value_lengths = keys.iter().filter_map(|key| rows.get(&key[..])).map(Bytes::len);
            let bytes = value_lengths.sum::<usize>() as u64;
            Some(TableFile { first, last, rows: keys.len() as u64, bytes })
        };
        Ok(keys.chunks(FILE_ROWS).filter_map(file).collect())
    }

    fn drop_rows(
        &self,
        column: Column,
        _file: &TableFile,
        keys: Vec<Bytes>,
    ) -> Result<bool, Fault> {
        self.remove(column, |row| keys.binary_search_by(|key| key[..].cmp(row)).is_ok());
        Ok(true)
    }

    fn verify(&self) -> Result<(), Fault> {
        let damage = Arc::clone(&self.state.lock().newest.damage);
        // Return the fault that a read of the first damaged row would return. `damage` contains
        // only the number of its column, so each column is tried.
        let Some((_, key)) = damage.first() else { return Ok(()) };
        Column::ALL.iter().try_for_each(|column| check_undamaged(&damage, *column, key))
    }

    fn physical_bytes(&self) -> u64 {
        let state = self.state.lock();
        let rows = state.newest.rows.iter().flat_map(|rows| rows.iter());
        rows.map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}

impl Reads for MemoryEngine {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.state.lock().newest.get(column, key)
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        self.state.lock().newest.get_many(column, keys)
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        Ok(Box::new(MemoryCursor::new(&self.state.lock().newest, column, order, from, to)?))
    }
}

impl Reads for Columns {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        check_undamaged(&self.damage, column, key)?;
        Ok(self.rows(column).get(key).cloned())
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        // RocksDB silently returns wrong rows for keys that are out of order, so tests must catch
        // such a caller here.
        assert!(keys.is_sorted_by(|key, next| key < next), "{} keys out of order", keys.len());
        keys.iter().map(|key| self.get(column, key)).collect()
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        Ok(Box::new(MemoryCursor::new(self, column, order, from, to)?))
    }
}

struct MemoryCursor {
    rows: Arc<Rows>,
    column: Column,
    damage: Damage,
    order: Order,
    from: Vec<u8>,
    to: Option<Vec<u8>>,
    current: Option<(Vec<u8>, Bytes)>,
}

impl MemoryCursor {
    fn new(
        columns: &Columns,
        column: Column,
        order: Order,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Self, Fault> {
        let mut cursor = Self {
            rows: Arc::clone(columns.rows(column)),
            column,
            damage: Arc::clone(&columns.damage),
            order,
            from: from.to_vec(),
            to: to.map(<[u8]>::to_vec),
            current: None,
        };
        cursor.move_to(match order {
            Order::Ascending => Bound::Included(from),
            Order::Descending => to.map_or(Bound::Unbounded, Bound::Excluded),
        })?;
        Ok(cursor)
    }

    /// Moves to the first row from `start` on, in the order of the cursor.
    fn move_to(&mut self, start: Bound<&[u8]>) -> Result<(), Fault> {
        let next = match self.order {
            Order::Ascending => self.rows.range::<[u8], _>((start, Bound::Unbounded)).next(),
            Order::Descending => self.rows.range::<[u8], _>((Bound::Unbounded, start)).next_back(),
        };
        let is_inside =
            |key: &Vec<u8>| *key >= self.from && self.to.as_ref().is_none_or(|to| key < to);
        let inside = next.filter(|(key, _)| is_inside(key));
        self.current = inside.map(|(key, value)| (key.clone(), value.clone()));
        match &self.current {
            Some((key, _)) => check_undamaged(&self.damage, self.column, key),
            None => Ok(()),
        }
    }
}

impl Cursor for MemoryCursor {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.current.as_ref().map(|(key, value)| (key.as_slice(), value.as_ref()))
    }

    fn advance(&mut self) -> Result<(), Fault> {
        if let Some((key, _)) = self.current.take() {
            self.move_to(Bound::Excluded(&key))?;
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.move_to(Bound::Included(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_row_is_noticed_only_by_its_readers_and_by_a_verification() {
        let engine = MemoryEngine::default();
        let mut batch = Batch::default();
        for key in [b"a", b"b"] {
            batch.put(Column::Values, &[key], &[b"row"]);
        }
        engine.write(&batch).unwrap();
        engine.verify().unwrap();
        engine.damage(Column::Values, b"b");
        engine.crash(1);
        for engine in [engine.copy(), engine] {
            assert!(engine.get(Column::Values, b"a").unwrap().is_some());
            assert!(engine.get(Column::Values, b"b").unwrap_err().is_damaged_rows());
            assert!(engine.cursor(Column::Values, b"", None).unwrap().advance().is_err());
            assert!(engine.verify().unwrap_err().is_damaged_rows());
        }
    }
}
