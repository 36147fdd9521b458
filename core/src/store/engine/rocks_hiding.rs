//! Keeps some writes out of RocksDB's snapshots and checkpoints ([`super::Engine::hide_writes`]).
#![expect(unsafe_code, reason = "the crate rocksdb has no snapshot that owns its database")]

use std::sync::Arc;

use parking_lot::{Condvar, Mutex, RwLock};
use rocksdb::{DB, SnapshotWithThreadMode};

/// A snapshot that keeps its database open, so that the engine itself can hold it.
pub(super) struct OwnedSnapshot {
    /// Declared first, so that it is released before the database is closed.
    snapshot: SnapshotWithThreadMode<'static, DB>,
    _db: Arc<DB>,
}

impl OwnedSnapshot {
    fn of(db: &Arc<DB>) -> Self {
        // SAFETY: `_db` keeps the database at this address until `snapshot` is dropped, and `get`
        // lends the snapshot for no longer than `self` exists.
        let borrowed: &'static DB = unsafe { &*Arc::as_ptr(db) };
        Self { snapshot: borrowed.snapshot(), _db: Arc::clone(db) }
    }
}

/// The snapshot of one reader.
pub(super) enum Moment<'e> {
    Newest(SnapshotWithThreadMode<'e, DB>),
    BeforeHiddenWrites(Arc<OwnedSnapshot>),
}

impl Moment<'_> {
    pub(super) fn get(&self) -> &SnapshotWithThreadMode<'_, DB> {
        match self {
            Self::Newest(snapshot) => snapshot,
            Self::BeforeHiddenWrites(owned) => &owned.snapshot,
        }
    }
}

#[derive(Default)]
pub(super) struct Hiding {
    /// The rows that readers see while writes are hidden.
    before: RwLock<Option<Arc<OwnedSnapshot>>>,
    /// Held during a checkpoint, and for each change of `before`. Readers do not take it, because
    /// a checkpoint waits for the disk.
    checkpointing: Mutex<()>,
    shown: Condvar,
}

impl Hiding {
    pub(super) fn hide(&self, db: &Arc<DB>) {
        let _no_checkpoint = self.checkpointing.lock();
        *self.before.write() = Some(Arc::new(OwnedSnapshot::of(db)));
    }

    pub(super) fn show(&self) {
        let _no_checkpoint = self.checkpointing.lock();
        *self.before.write() = None;
        self.shown.notify_all();
    }

    pub(super) fn snapshot<'e>(&self, db: &'e DB) -> Moment<'e> {
        // The lock is held until the snapshot exists, so that no hidden write comes in between.
        match &*self.before.read() {
            Some(before) => Moment::BeforeHiddenWrites(Arc::clone(before)),
            None => Moment::Newest(db.snapshot()),
        }
    }

    /// Waits until no write is hidden, and keeps it so while `checkpoint` runs.
    pub(super) fn without_hidden_writes<T>(&self, checkpoint: impl FnOnce() -> T) -> T {
        let mut checkpointing = self.checkpointing.lock();
        self.shown.wait_while(&mut checkpointing, |()| self.before.read().is_some());
        checkpoint()
    }
}
