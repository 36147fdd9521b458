//! The state machine's storage: what is kept on the disk, and how it is read back.
//!
//! # Columns
//!
//! A row is a key and a value in a [`Column`], which is a column family of RocksDB. `columns.rs`
//! describes the layout of every row. A change *ends* the version that it overwrites or deletes.
//! These are the most important columns:
//!
//! * `latest` contains the live version of each key. Most reads need nothing else.
//! * `events` contains a row for each change, with its key and the version that it ended. Lagging
//!   watchers and reads of older revisions use it.
//! * `history` lists, for each key, the changes that ended its versions.
//! * `values` contains the values of 4 KiB and more. Other rows only refer to such a value, so
//!   copying a row does not copy the value.
//! * `garbage` lists the rows of `values` whose versions have ended.
//! * `births` lists the changes that created or deleted a key.
//! * `lease_keys` lists the keys of each lease.
//!
//! # How a write becomes durable
//!
//! 1. The raft log syncs the entry (`raft/mod.rs`). From here on the write cannot be lost.
//! 2. The rows of a group of entries go into one [`Batch`], together with the row `meta/state`,
//!    which records the newest applied entry and the newest revision.
//! 3. [`Engine::write`] writes the batch to memory, and readers see it. RocksDB's write-ahead log
//!    is not used, because the raft log serves that purpose.
//! 4. A flush writes the rows in memory to files, atomically for all columns. The files therefore
//!    always show one consistent state, which their `meta/state` identifies. RocksDB flushes when
//!    48 MiB are in memory, and `server/maintenance/upkeep.rs` asks for a flush when a restart
//!    would take too long.
//! 5. [`Store::durable`] returns the newest entry that the files include. Older entries may be
//!    removed from the raft log.
//!
//! After a crash, [`Store::recover`] reads `meta/state`, and all later entries are applied again.
//! They read the same rows as the first time, and so write the same rows.
//!
//! # A large change, step by step
//!
//! An entry may change more rows than memory can hold (`docs/design/large-changes.md`).
//! `domain/src/mvcc/writer.rs` then passes them to `replica/write/store_writer.rs` in parts:
//!
//! 1. For each part, the rows of `events`, `history`, `births`, `garbage` and `values` are written
//!    early. These *early rows* carry the next revision.
//! 2. Readers do not see the early rows, because they stop at the revision in `meta/state`. The
//!    only visible effect is that `lease_keys` shows a moment too early which lease a key has.
//! 3. The rows of `latest` wait for the last batch. If they become too many, they are written too,
//!    but *hidden* from readers (`snapshot/hidden.rs`).
//! 4. The last batch moves `meta/state` to the new revision, and the whole change becomes visible.
//! 5. After a crash before step 4, [`Store::recover`] reverses the hidden writes. The entry is
//!    applied again and produces the same early rows. Those that are already stored are not written
//!    a second time, because the disk may have no space for them.
//!
//! A reader of `events`, `history` or `births` must therefore stop at the newest revision. If a
//! member's data is used to start a new cluster, the entry may never be applied, so the early rows
//! are removed (`snapshot/unfinished.rs`).
//!
//! # Traps
//!
//! * Only one job at a time writes batches of changes. The only other batches come from the thread
//!   `reclaim`, and delete rows of `garbage`.
//! * [`Store::reclaim`] removes compacted rows permanently, and a RocksDB snapshot does not protect
//!   them. The record of the compaction must be durable first. A reader whose response takes
//!   several reads holds a [`HistoryGuard`], which delays the removal.
//! * [`Store::newest`] shows hidden writes. Other threads may use it for the rows of `latest` only
//!   to estimate, or if they check the revision that is being written (`replica/read/reader.rs`).
//! * A row that does not decode is a fault, and the member stops. Readers never skip it.
//!
//! # Folders
//!
//! Other modules use [`Store`]. `engine/` is the interface to RocksDB, `read/` implements reads of
//! keys on top of it, and `snapshot/` copies a whole store. `directory/` owns the data directory,
//! and `etcd/` converts between this store and etcd's files.

mod auth;
#[cfg(test)]
mod auth_tests;
pub mod batch;
pub mod codec;
pub mod columns;
pub mod directory;
pub mod engine;
pub mod etcd;
mod kept;
mod provenance;
pub mod read;
mod reclaim;
mod recovery;
mod role;
pub mod snapshot;
pub mod state;
#[expect(clippy::module_inception, reason = "it has the type `Store`")]
mod store;

pub use batch::Batch;
pub use columns::Column;
pub use engine::{Cursor, Engine, Reads, TableFile};
pub use kept::{HistoryGuard, Pressure};
pub use provenance::Provenance;
pub use read::counts::Counts;
pub use read::prefetch::Prefetched;
pub use read::rows::Rows;
pub use reclaim::Thoroughness;
pub use recovery::{Durable, Recovered};
pub use state::Applied;
pub use store::Store;
