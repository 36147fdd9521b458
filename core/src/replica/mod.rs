//! One member's replicated state machine: proposals and reads go in, outcomes and events come out.
//!
//! The thread `consensus` (`server/consensus/`) or the simulator steps a [`Replica`]. Nothing
//! here waits for the network. Other threads submit work through the [`Inbox`], read keys through a
//! [`Reader`], and read the member's state from [`MemberStatus`].
//!
//! Start with `step/iteration.rs` for the order of an iteration, and with `step/apply.rs` for the
//! path of a committed write.

mod bootstrap;
mod cluster;
mod config;
mod deadline;
pub mod inbox;
mod lease;
mod outputs;
pub mod read;
mod space;
mod status;
mod step;
mod timing;
pub mod write;

pub use bootstrap::{FIRST_BASE, bootstrap, remain_alone};
pub use cluster::consistency_check::{Vote, is_confirmed};
pub use cluster::successors::scaled_minute_ms;
pub use config::ReplicaConfig;
pub use deadline::{CallTimes, LeaderClock};
pub use inbox::{Inbox, Input};
pub use lease::keeper::LeaseKeeper;
pub use outputs::Hold;
pub use outputs::{EventBatch, Outcome, Outputs, ProposalOutcome, Unavailable};
pub use read::event_log::{Pass, Wanted};
pub use read::log_reads::{DatedEntry, LogBatch, LogRead};
pub use read::long_events::LongEvents;
pub use read::slices::{Listing, Removed, Replaced, Slices, Taken};
pub use read::{Reader, Unreadable};
pub use space::disk_share::DiskShare;
pub use space::prefix_quota;
pub use space::quota::Quota;
pub use space::scratch::Scratch;
pub use space::transfer_cost::TransferCost;
pub use status::delays::Late;
pub use status::quotas::{ListedQuota, PrefixUsage, QuotaDefinition};
pub use status::reservations::{Level, Measured, SpaceReservations};
pub use status::scale::Drain;
pub use status::{
    DiskCall, MemberState, MemberStatus, Operation, Phase, ReplayProgress, Unfit, Waiting, Withheld,
};
pub use step::job::Job;
pub use step::replica::Replica;
pub use timing::stages::Replicated;
pub use timing::stages::WriteTimes;
pub use write::prefetch::Prefetch;
pub use write::proposer::Proposer;
pub use write::replay::Replay;
pub use write::store_writer::WriteSizes;

// These are part of the replica's own interface: of its inputs, its status and its readers.
pub use crate::raft::{Follower, Proposal, Role, TraceContext};
pub use crate::store::HistoryGuard;
