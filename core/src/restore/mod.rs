//! Makes a data directory, or a snapshot file, of a snapshot, a backup, or the directory of a
//! stopped etcd or metastore.
//!
//! `sources/` turns any source into a store in a scratch directory. For a restore, `renew.rs`
//! makes it that of a new cluster, and `run.rs` installs it. The first start then names the
//! members (`server/cluster/restored.rs`). For an export, `store/etcd/write/` writes it out.
//! `inspect` and `undo` only read a copy of it (`copy.rs`, `history.rs`).

pub mod backup;
mod copy;
mod export;
mod history;
mod progress;
mod renew;
mod request;
mod run;
mod scratch;
mod sources;

pub use copy::{Answer, Inspected, Question, inspect};
pub use copy::{SourceCopy, temporary_for};
pub use export::export;
pub use history::{Covered, PastCopy, list_deletions};
pub use progress::{Progress, Stage};
pub(crate) use renew::{random_id, replace_members};
pub use request::{BUMP_REVISION, Request, RestoreSource, Restored};
pub use run::{run, run_in};
pub use scratch::Temporary;
pub use sources::{Origin, OriginKind};
