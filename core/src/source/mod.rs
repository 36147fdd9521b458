//! A client of another cluster, etcd or metastore: the source of a restore or of a standby.
//!
//! `connect.rs` opens a connection, and closes it if the member hangs. `client.rs` makes the calls,
//! and refuses the sources that a standby cannot follow. `failure.rs` decides what a failed call
//! proves, and `error.rs` explains it to the operator. `relay.rs` and `renewals.rs` send the writes
//! and the keep-alives that a standby forwards, over the connection in `link.rs`. `take_over.rs`
//! contains the calls with which a standby takes over from its source, and `limits.rs` examines the
//! source beforehand. `follow_target.rs` finds out which cluster `METASTORE_FOLLOW` points to.

mod client;
mod connect;
mod error;
mod failure;
mod follow_target;
mod limits;
mod link;
mod raw;
mod relay;
mod renewals;
mod snapshot;
mod take_over;
mod watch;
mod watch_decoder;

pub use client::{ANY_KEY, PastRead, SourceClient, SourceHash, Token};
pub use connect::Access;
pub use error::{FailedChange, SourceError};
pub use follow_target::{FollowTarget, SourceAuth, ask_for_auth, identify};
pub use limits::Space;
pub use link::{Link, LinkState, Traffic};
pub use raw::framed;
pub use relay::{Incoming, Unanswered, take_header};
pub use snapshot::Download;
pub use take_over::{Described, PrimarySource, Report, standing, voter_url};
pub use watch::{Watch, Watched};
pub use watch_decoder::{Decoded, WatchDecoder};
