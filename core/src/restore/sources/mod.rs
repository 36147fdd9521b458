//! Loads the source of a restore into a store in a scratch directory. `load.rs` detects the kind of
//! source, and calls the code for that kind: a snapshot file (`snapshot.rs`), a running cluster
//! (`running.rs`), a stopped metastore (`stopped.rs`), a stopped etcd (`etcd_member.rs`), or
//! backups (`../backup/`).

mod etcd_member;
mod etcd_requests;
mod load;
mod loaded;
mod running;
mod snapshot;
mod stopped;

pub(super) use load::{is_backups, load, local_path, refuse_inside};
pub(super) use loaded::{Loaded, Purpose};
pub use loaded::{Origin, OriginKind};
