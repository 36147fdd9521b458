//! Writes the live rows of a change in several batches, and still lets it happen at one moment.
//!
//! Some changes have more rows in the column `latest` than fit into memory. All their batches but
//! the last are *hidden*: readers keep seeing the rows from before the change. If core ends before
//! the last batch, the next start restores those rows from the events of the change, which contain
//! the versions that it has ended. The entry is then applied again.

use bytes::Bytes;
use metastore_domain::{Fault, Mutation, View};

use super::unfinished::early_events_newest_first;
use crate::store::batch::Batch;
use crate::store::codec::{self, EventRow};
use crate::store::columns::{Column, FORMAT, META_FORMAT};
use crate::store::store::Store;

/// Replaces [`FORMAT`] in the row `meta/format` from the first hidden batch until the last batch.
/// A program that cannot restore the rows therefore refuses to read them.
const INCOMPLETE: u32 = u32::MAX;
/// The approximate size of one write that restores rows.
const BATCH_BYTES: usize = 1 << 20;

impl Store {
    /// Hides all writes from `first` on, until [`Self::write_and_show`]. The caller must write the
    /// event of a key before it changes the key's row in `latest`.
    pub fn hide_from(&self, first: &mut Batch) {
        self.engine().hide_writes();
        set_format(first, INCOMPLETE);
    }

    /// Writes the last batch of a hidden change. Readers see the whole change on return.
    pub fn write_and_show(&self, last: &mut Batch) -> Result<(), Fault> {
        set_format(last, FORMAT);
        self.engine().write(last)?;
        self.engine().show_writes();
        Ok(())
    }

    /// If a hidden change was interrupted, restores the live rows from before it. Its early rows
    /// stay (`unfinished.rs`). After a crash during this call, the next call does the rest.
    pub(in crate::store) fn restore_live_rows(&self) -> Result<(), Fault> {
        let reads = self.engine().newest();
        if reads.get(Column::Meta, META_FORMAT)?.is_none_or(|row| *row != INCOMPLETE.to_be_bytes())
        {
            return Ok(());
        }
        tracing::info!("a large change was interrupted, and its keys are being restored");
        // The newest event comes first, so that the first event of each key has the last word.
        let mut cursor = early_events_newest_first(reads)?;
        let mut batch = Batch::default();
        while let Some((position, row)) = cursor.row() {
            let event = codec::decode_event(position, row);
            let event = event.ok_or_else(|| codec::damaged_row(Column::Events, position))?;
            if let Some(mutation) = self.reversal_of(&event)? {
                batch.add(&mutation);
            }
            if batch.encoded_bytes() > BATCH_BYTES {
                self.engine().write(&batch)?;
                batch.clear();
            }
            cursor.advance()?;
        }
        set_format(&mut batch, FORMAT);
        self.engine().write(&batch)
    }

    /// The mutation that reverses what `event` has done to its key's live row. There is none if the
    /// row is unchanged, so that a nearly full disk takes no unnecessary writes.
    fn reversal_of(&self, event: &EventRow<'_>) -> Result<Option<Mutation>, Fault> {
        let live = self.newest().live(event.key)?;
        let key = Bytes::copy_from_slice(event.key);
        Ok(match event.ended()? {
            Some(version) => {
                let is_from_before = version.modified.main < event.at.main;
                let is_missing = live.as_ref() != Some(&version);
                (is_from_before && is_missing).then_some(Mutation::SetLive { key, version })
            }
            None => {
                let is_created = live.is_some_and(|live| live.modified.main == event.at.main);
                is_created.then_some(Mutation::RemoveLive { key })
            }
        })
    }
}

fn set_format(batch: &mut Batch, format: u32) {
    batch.put(Column::Meta, &[META_FORMAT], &[&format.to_be_bytes()]);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::Engine;
    use crate::store::engine::rocks::{OpenMode, RocksEngine};

    fn batch_with(key: &[u8]) -> Batch {
        let mut batch = Batch::default();
        batch.put(Column::Latest, &[key], &[b"row"]);
        batch
    }

    fn has_keys(engine: &dyn Engine) -> [bool; 2] {
        [b"a", b"b"].map(|key| engine.snapshot().get(Column::Latest, key).unwrap().is_some())
    }

    #[test]
    fn neither_a_snapshot_nor_a_checkpoint_has_a_part_of_a_hidden_change() {
        let directory = tempfile::tempdir().unwrap();
        let [state, copy] = ["state", "copy"].map(|name| directory.path().join(name));
        let engine = RocksEngine::open(&state, OpenMode::Create, 1 << 20).unwrap();
        let store = Store::new(Arc::new(engine));
        let mut first = batch_with(b"a");
        store.hide_from(&mut first);
        store.engine().write(&first).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| store.engine().checkpoint(&copy).unwrap());
            store.engine().flush().unwrap();
            assert_eq!(has_keys(store.engine()), [false, false]);
            store.write_and_show(&mut batch_with(b"b")).unwrap();
        });
        assert_eq!(has_keys(store.engine()), [true, true]);
        let copy = RocksEngine::open(&copy, OpenMode::Existing, 1 << 20).unwrap();
        assert_eq!(has_keys(&copy), [true, true]);
    }
}
