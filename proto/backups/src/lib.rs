//! Backups in an object store: the sidecar writes them, and core restores them.
//!
//! `format/` defines the names and contents of the objects. `rules/` decides what a restore needs
//! and what retention keeps. `store/` sends the requests. The functions of [`Repository`] and
//! [`Archive`] block: call them from a plain thread, or with `spawn_blocking`.
//!
//! For a restore, [`Location::parse`], [`Repository::open`] and [`Repository::only_archive`] find
//! the cluster, and [`Restore::run`] passes a backup and its log to a [`Target`].

mod clock;
mod error;
mod format;
mod moment;
mod rules;
mod store;

pub use clock::{CLOCK_TOLERANCE_MS, Clocks, HostClock, Reading, STEP_BACK_MS};
pub use error::{Error, ErrorKind, Result};
pub use format::digest::hex;
pub use format::documents::{
    Damage, MANIFEST_FORMAT_MAX, Manifest, PIECE_BYTES, Proof, StoredFile, UsedToken,
};
pub use format::keys::{Identities, Recipients, without_private_keys};
pub use format::names::{BackupName, Heartbeat, Id, SegmentName, has_random_part, next_timeline};
pub use format::segment::{Entry, FORMAT, Position, SEGMENT_BYTES, Segment};
pub use moment::{Until, now_ms, parse_time, shown_time};
pub use rules::catalog::Catalog;
pub use rules::retention::Retention;
pub use rules::stretch::Span;
pub use store::archive::{Archive, Newest};
pub use store::location::{Location, Service};
pub use store::prune::Pruned;
pub use store::repository::Repository;
pub use store::restore::{Outcome, Restore, Target};
pub use store::retry::Retry;
pub use store::search::OwnBackups;
pub use store::upload::Upload;
