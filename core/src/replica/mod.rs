//! One member at work: proposals and reads go in, answers and events come out.
//!
//! The thread `consensus` (`server/consensus.rs`) or the simulator calls [`Replica`] step by step.
//! Nothing here waits for the network. Other threads read rows through [`Reader`], and numbers from
//! the [`MemberStatus`].
//!
//! `step/replica.rs` has the fields of [`Replica`] and the order of a turn. More files have its
//! methods for one subject each: `step/submit.rs`, `step/apply.rs`, `step/packets.rs`, `step/ticks.rs`, `step/consistency.rs`,
//! `step/full_disk.rs`.
//!
//! | question | file |
//! |---|---|
//! | what happens in one turn | `step/replica.rs` |
//! | how a proposal gets into the log, here or at the leader | `step/submit.rs`, `write/proposals.rs` |
//! | what other members may tell this one | `step/packets.rs` |
//! | what happens on a tick, and what a member proposes by itself | `step/ticks.rs` |
//! | how a committed entry changes the store: **the story of a write** | `step/apply.rs`, `write/store_writer.rs` |
//! | what waits for the consensus thread, and what comes back from it | `inbox.rs`, `outputs.rs` |
//! | how long each stage of a write took, and each other member | `timing/write_times.rs`, `timing/replication_times.rs` |
//! | for which members the cluster waits | `status/delays.rs` |
//! | when a linearizable read may go on | `cluster/read_index.rs` |
//! | whether this member needs all rows anew, and which members get them from it | `cluster/behind.rs`, `status/sent_snapshots.rs` |
//! | when sending all rows to another member costs too much | `space/transfer_cost.rs` |
//! | whether all members have the same rows | `cluster/checksums.rs`, `step/consistency.rs` |
//! | whether its files are damaged, and whose snapshot they are | `status/integrity.rs` |
//! | whether an announced voter may get its id without a leader | `cluster/vacancies.rs` |
//! | how rows and ranges are read | `read/reader.rs`, `read/slices.rs` |
//! | how events are read from the event log | `read/event_log.rs`, `read/event_reads.rs`, `read/long_events.rs` |
//! | which watchers get which events | `read/watch_hub.rs` |
//! | when leases end | `lease/keeper.rs`, `lease/expiry.rs` |
//! | whether the disk has space for a command | `space/quota.rs`, `space/disk_share.rs`, `status/reservations.rs`, `space/delete_cost.rs` |
//! | whether a member with a full disk steps aside | `cluster/spares.rs`, `step/full_disk.rs` |
//! | when the alarm of the disk is raised, and what the log says of alarms | `space/alarms.rs` |
//! | which time it is for the store | `timing/steady_time.rs` |
//! | what other threads see | `status/mod.rs` |

mod bootstrap;
mod cluster;
mod config;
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
pub use cluster::checksums::{Vote, is_confirmed};
pub use config::ReplicaConfig;
pub use inbox::{Inbox, Input};
pub use lease::keeper::LeaseKeeper;
pub use outputs::{EventBatch, Outcome, Outputs, ProposalOutcome, Unavailable};
pub use read::event_log::{Pass, Wanted};
pub use read::long_events::LongEvents;
pub use read::slices::{Listing, Removed, Replaced, Slices, Taken};
pub use read::{Reader, Unreadable};
pub use space::disk_share::DiskShare;
pub use space::quota::Quota;
pub use space::transfer_cost::TransferCost;
pub use status::delays::Late;
pub use status::reservations::{Level, Measured, SpaceReservations};
pub use status::{MemberStatus, Operation, Phase, Unfit};
pub use step::replica::Replica;
pub use timing::replication_times::Replicated;
pub use timing::write_times::WriteTimes;
pub use write::proposer::Proposer;
pub use write::store_writer::PartSizes;

pub use crate::raft::{Follower, Role, TraceContext};
pub use crate::store::Kept;
pub use crate::store::snapshot::Checkpoint;
