//! Consensus: which entries of the log are committed, and where the log is kept.
//!
//! This is the only module that uses the raft library (`raft-rs`).
//!
//! # How to use a [`Driver`]
//!
//! A [`Driver`] has no thread and no clock. Its caller (`replica/step/iteration.rs`) repeats these
//! steps:
//!
//! 1. Pass in what has arrived: [`Driver::tick`], [`Driver::step`], [`Driver::propose`],
//!    [`Driver::read_index`].
//! 2. [`Driver::begin`] appends the new entries to the log, and returns an [`Iteration`]: messages
//!    for other members, and the entries that are committed by now. [`Driver::start_sync`] begins
//!    to sync the log.
//! 3. Send the messages, and apply the committed entries. The disks of all members sync meanwhile.
//! 4. [`Driver::finish`] takes the results of the syncs that have ended. It need not wait: a later
//!    iteration takes the others.
//! 5. [`Driver::applied_to`] reports the newest entry whose changes are written to the store. It
//!    may be from an earlier iteration.
//!
//! # What is promised
//!
//! * **A member acknowledges only what is durable.** Its votes and acknowledgements leave after the
//!   sync of its log. `unsynced.rs` holds these messages back. Likewise, a leader counts its own
//!   log towards a quorum only after the sync.
//! * **Entries are applied in order, each once.** After a restart, entries whose changes were not
//!   flushed are applied again. [`Driver::open`] is given the index of the last flushed entry.
//! * **A change of members takes effect when it is applied** ([`Driver::follow_members`]), and no
//!   crash reverts it ([`Driver::sync_commit`]).
//! * **Messages of other members never cause a panic.** `wire.rs` checks each before the library
//!   sees it.
//!
//! # Traps
//!
//! * The library panics when its storage returns an error, or when the log contradicts
//!   itself. [`Driver::open`] therefore checks the log and the configuration first. When a read
//!   fails later, `log/cached.rs` returns no entries and keeps the fault. The driver checks for
//!   such a fault before it uses what was read.
//! * The library drops a read without an error until the leader has committed an entry of its own
//!   term. So the caller waits for that commit, and repeats a request that gets no response.
//! * [`Driver::truncate`] may remove only entries whose changes are *durable* in the store. Applied
//!   is not enough: the store has no write-ahead log of its own, and a crash loses its unflushed
//!   rows.
//! * The library never sends a snapshot here. [`Driver::take_behind`] names the members that need
//!   one, and they fetch it from the leader with an RPC of their own (`server/cluster/resync.rs`).

mod auth_commands;
mod commands;
mod driver;
mod election;
mod follow_commands;
mod histories;
mod incoming;
pub mod log;
mod log_access;
pub mod members;
pub mod payload;
mod slog_bridge;
mod status;
mod syncs;
mod unsynced;
pub mod wire;

#[cfg(test)]
mod hostile_tests;

pub use driver::{Committed, Driver, DriverConfig, Iteration, NotAppended, Stored};
pub(crate) use election::HANG_TIMEOUTS;
pub(crate) use log::lineage::Lineage;
pub use log::terms::{Continuation, LogPosition, Terms};
pub use log::{EntryData, HardState, LogEntry, LogStart, LogStore, LogWrite};
pub use members::Members;
pub use payload::{Proposal, ProposalId, TraceContext};
pub use status::{Follower, LeaderInTerm, RaftStatus, Role};
