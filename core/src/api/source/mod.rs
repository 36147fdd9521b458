//! A client of another cluster, etcd or metastore: the source of a restore or of a standby.
//!
//! `connect.rs` opens a connection, `watchdog.rs` closes it if the member hangs, and `client.rs`
//! makes the calls. `failure.rs` decides what a failed call proves, and `error.rs` explains it to
//! the operator. `support.rs` refuses the sources that a standby cannot follow. `relay.rs` and
//! `renewals.rs` send the writes and the keep-alives that a standby forwards, over the connection
//! in `link.rs`. `members.rs` has the calls of a take-over from etcd, `hand_over.rs` those to a
//! metastore, and `limits.rs` those of the check before either.

mod client;
mod connect;
mod error;
mod failure;
mod hand_over;
mod limits;
mod link;
mod members;
mod raw;
mod relay;
mod renewals;
mod snapshot;
mod support;
mod watch;
mod watch_decoder;
mod watchdog;

pub use client::{ANY_KEY, Hashed, Past, SourceClient, Token};
pub use connect::Access;
pub use error::{SourceError, Unchanged};
pub use hand_over::{Described, Named, identify, standing};
pub use link::{Connected, Link};
pub use members::{Report, voter_url};
pub use raw::framed;
pub use relay::{Incoming, Unanswered, take_header};
pub use snapshot::Download;
pub use watch::{Watch, Watched};
pub use watch_decoder::{Decoded, WatchDecoder};
