//! The state machine's storage: what is kept on the disk, and how it is read back.
//!
//! # Columns
//!
//! A row is a key and a value in a [`Column`]. `columns.rs` has the layout of every row. The
//! columns that most code meets:
//!
//! * `latest` has the live version of each key. Most reads need nothing else.
//! * `events` has a row for each change: what it changed, and the version that it ended. Watchers
//!   that lag read it, and so do reads of older revisions.
//! * `history` names, for each key, the changes that ended its versions.
//! * `values` has the values of 4 KiB and more. Rows name them, and copying a row does not copy
//!   them.
//!
//! # How a write becomes durable
//!
//! 1. The raft log has synced the entry (`raft/mod.rs`). From here on the write cannot be lost.
//! 2. The rows of a group of entries go into one [`Batch`], and with them the row `meta/state`,
//!    which names the newest applied entry and the newest revision.
//! 3. [`Engine::write`] writes the batch to memory, and readers see it. There is no write-ahead log
//!    here: the raft log serves as one.
//! 4. A flush writes what is in memory to files, for all columns in one step. So the files always
//!    show one moment, and their `meta/state` says which. RocksDB flushes when 48 MiB are in
//!    memory, and `server/maintenance/upkeep.rs` asks for a flush when a restart would take too
//!    long.
//! 5. [`Store::durable`] says up to which entry the files reach. Older entries may leave the raft
//!    log.
//!
//! After a crash [`Store::recover`] reads `meta/state`, and all entries behind that one are applied
//! again. They find the same rows as the first time, and so write the same rows.
//!
//! # A long delete, step by step
//!
//! A delete may remove more keys than memory can hold. `domain/src/mvcc/delete.rs` reads 1,000 keys
//! at a time, and `replica/write/store_writer.rs` writes their events before the next 1,000 are
//! read:
//!
//! 1. For each group of keys, the rows of `events`, `history`, `births` and `garbage` are written
//!    early. They have the revision after the newest one.
//! 2. Readers do not see these rows, because they stop at the revision in `meta/state`. The keys
//!    are still in `latest`. Only `lease_keys` shows a moment early that a key leaves its lease.
//! 3. The last batch removes the range of keys from `latest` and moves `meta/state` to the new
//!    revision. At this moment the whole delete becomes visible.
//! 4. After a crash before step 3 some of the early rows may be on the disk. The entry is applied
//!    again and makes the same rows. Batches that are there already are not written a second time:
//!    the disk may have no space for that.
//!
//! So a reader of `events`, `history` or `births` must stop at the newest revision. A member that
//! becomes a new cluster may never get the entry, and removes the early rows
//! (`snapshot/unfinished.rs`).
//!
//! # Traps
//!
//! * Only one job at a time writes batches of changes. The only other batches come from the
//!   thread `reclaim`, and delete rows of `garbage`.
//! * [`Store::reclaim`] removes rows for good, and a RocksDB snapshot does not protect them. The
//!   record of the compaction must be durable before that. A reader whose response takes several
//!   reads holds a [`Kept`] meanwhile.
//! * A row that does not decode is a fault, and the member stops. Readers never skip it.
//!
//! # Folders
//!
//! [`Store`] is the entry for other modules. `engine/` is the port to RocksDB, `read/` builds reads
//! of keys on it, and `snapshot/` copies a whole store. `directory/` owns the data directory.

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
pub use kept::{Kept, Pressure};
pub use read::counts::Counts;
pub use read::prefetch::Prefetched;
pub use read::rows::Rows;
pub use reclaim::Thoroughness;
pub use recovery::{Durable, Recovered};
pub use state::Applied;
pub use store::Store;
