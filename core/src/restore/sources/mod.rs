//! Turns any source into a store in a scratch directory. `load.rs` tells the kinds apart, and each
//! kind has a file.

mod etcd_member;
mod etcd_requests;
mod load;
mod loaded;
mod running;
mod snapshot;
mod stopped;

pub(super) use load::{is_backups, load, local, refuse_inside};
pub(super) use loaded::{Loaded, Purpose};
pub use loaded::{Origin, OriginKind};
