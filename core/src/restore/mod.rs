//! Builds a data directory (a restore) or a snapshot file (an export) from one of these sources: a
//! snapshot file, a backup, the data directory of a stopped etcd or metastore, or a running
//! cluster.
//!
//! First, `sources/` loads the source into a store in a scratch directory. The next step depends on
//! the command:
//!
//! * For a restore, `renew.rs` gives the store a new cluster identity, and `target.rs` moves it
//!   into the data directory; `run.rs` drives both. The first start then sets the member list
//!   (`server/cluster/restored.rs`).
//!
//! * For an export, `export.rs` writes the store in etcd's format, using `store/etcd/write/`.
//!
//! * The commands `inspect` and `undo` only read the store (`copy.rs`, `history.rs`).
//!
//! `memory.rs` refuses a source whose leases and users would not fit into the memory.

pub mod backup;
mod copy;
mod export;
mod history;
mod memory;
mod progress;
mod renew;
mod request;
mod run;
mod scratch;
mod sources;
mod target;

pub use copy::{Answer, Inspected, Question, inspect};
pub use copy::{SourceCopy, temporary_for};
pub use export::export;
pub use history::{Covered, PastCopy, list_deletions};
pub(crate) use memory::StateSize;
pub use progress::{Progress, Stage};
pub(crate) use renew::{random_id, replace_members};
pub use request::{BUMP_REVISION, Request, RestoreSource, Restored};
pub use run::{run, run_in};
pub use scratch::Temporary;
pub use sources::{Origin, OriginKind};
