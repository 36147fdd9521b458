//! Keeps a standby up to date. A *standby* is a live copy of another cluster, its *source*. In a
//! *take-over*, the standby becomes writable in place of the source. `domain/src/standby/` contains
//! the rules, and docs/design/standby.md explains them. The thread `standby` runs only in a
//! standby, until its take-over has finished; `supervise` in `thread.rs` starts it.
//!
//! Every member measures its lag (`thread.rs`), and may forward requests (`forwarding.rs`). The
//! leader also opens a session with one member of the source (`follow.rs`, `session.rs`), in which
//! it copies revisions (`revisions.rs`), leases and users, follows compactions, and compares hashes
//! (`history.rs`). A leader that cannot reach the source transfers the leadership (`cut_off.rs`).
//! `take_over/` replaces the source. Outside the thread, `role.rs` reports the role, and
//! `unwritten.rs` keeps clients away from a cluster that should have been a copy. `access.rs`
//! refuses the callers that the source would refuse. `validate.rs` checks before a start that the
//! settings fit the role and the source. `retry.rs` decides how a task continues after a failure.

pub(super) mod access;
mod cut_off;
mod follow;
mod forwarding;
mod history;
mod leases;
mod retry;
mod revisions;
mod role;
mod session;
mod take_over;
mod thread;
pub(super) mod unwritten;
mod users;
mod validate;
mod watches;

pub(super) use thread::supervise;
pub use validate::{DataRole, FollowFindings, follow_findings};
