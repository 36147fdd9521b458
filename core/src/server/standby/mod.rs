//! The thread `standby`, which copies the source into a standby. `domain/src/follow/` has the
//! rules, and docs/design/standby.md the reasons.
//!
//! Every member measures its lag (`thread.rs`), and may forward requests (`forwarding.rs`).
//! The leader also opens a session with one member of
//! the source (`session.rs`), in which it copies revisions (`revisions.rs`), leases
//! and users, follows compactions, and compares hashes (`history.rs`). `take_over/` replaces the
//! source, and `role.rs` reports each change of the role. `unwritten.rs` keeps clients away from a
//! cluster that should have been a copy.

mod forwarding;
mod history;
mod leases;
mod revisions;
mod role;
mod session;
mod take_over;
mod thread;
pub(super) mod unwritten;
mod users;

pub use role::follow_warnings;
pub(super) use thread::supervise;
