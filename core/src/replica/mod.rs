//! One member at work: proposals and reads go in, answers and events come out.
//!
//! The thread `consensus` (`server/consensus.rs`) or the simulator calls [`Replica`] step by step.
//! Nothing here waits for the network. Other threads read rows through [`Reader`], and numbers from
//! the [`Board`].
//!
//! `member.rs` has the fields of [`Replica`] and the order of a turn. More files have its
//! methods for one subject each: `submit.rs`, `apply.rs`, `packets.rs`, `ticks.rs`, `differences.rs`,
//! `full_disk.rs`.
//!
//! | question | file |
//! |---|---|
//! | what happens in one turn | `member.rs` |
//! | how a proposal gets into the log, here or at the leader | `submit.rs`, `proposals.rs` |
//! | what other members may tell this one | `packets.rs` |
//! | what happens on a tick, and what a member proposes by itself | `ticks.rs` |
//! | how a committed entry changes the store: **the story of a write** | `apply.rs`, `store_writer.rs` |
//! | what waits for the consensus thread, and what comes back from it | `inbox.rs`, `outputs.rs` |
//! | how long each stage of a write took, and each other member | `write_times.rs`, `replication_times.rs` |
//! | for which members the cluster waits | `delays.rs` |
//! | when a linearizable read may go on | `questions.rs` |
//! | whether this member needs all rows anew, and which members get them from it | `behind.rs`, `sent_rows.rs` |
//! | when sending all rows to another member costs too much | `transfer_cost.rs` |
//! | whether all members have the same rows | `comparison.rs`, `differences.rs` |
//! | whether its files are damaged, and whose snapshot they are | `integrity.rs` |
//! | whether an announced voter may get its id without a leader | `vacancies.rs` |
//! | how rows and ranges are read | `read.rs`, `slices.rs` |
//! | how events are read from the event log | `event_log.rs`, `event_reads.rs`, `long_events.rs` |
//! | which watchers get which events | `watch_hub.rs` |
//! | when leases end | `lease_keeper.rs`, `expiry.rs` |
//! | whether the disk has space for a command | `quota.rs`, `disk_share.rs`, `room.rs`, `delete_cost.rs` |
//! | whether a member with a full disk steps aside | `spares.rs`, `full_disk.rs` |
//! | when the alarm of the disk is raised, and what the log says of alarms | `alarms.rs` |
//! | which time it is for the store | `steady_time.rs` |
//! | what other threads see | `board/mod.rs` |

mod alarms;
mod apply;
mod behind;
mod board;
mod bootstrap;
mod comparison;
mod config;
mod delays;
mod delete_cost;
mod differences;
mod disk_share;
mod event_log;
mod event_reads;
mod expiry;
mod full_disk;
pub mod inbox;
mod integrity;
mod lease_keeper;
mod long_events;
mod member;
mod outputs;
mod packets;
mod proposals;
pub mod propose;
mod questions;
mod quota;
mod read;
mod replication_times;
mod room;
mod sent_rows;
mod slices;
mod spares;
mod steady_time;
mod store_writer;
mod submit;
mod ticks;
mod transfer_cost;
mod vacancies;
pub mod watch_hub;
mod write_times;

pub use board::{Board, Operation, Phase, Unfit};
pub use bootstrap::{FIRST_BASE, bootstrap, remain_alone};
pub use comparison::{Vote, is_confirmed};
pub use config::ReplicaConfig;
pub use delays::Late;
pub use disk_share::DiskShare;
pub use event_log::{Pass, Wanted};
pub use inbox::{Inbox, Input};
pub use lease_keeper::LeaseKeeper;
pub use long_events::LongEvents;
pub use member::Replica;
pub use outputs::{Answer, EventBatch, Outcome, Outputs, Unavailable};
pub use propose::Proposer;
pub use quota::Quota;
pub use read::{Reader, Unreadable};
pub use replication_times::Replicated;
pub use room::{Level, Measured, Room};
pub use slices::{Listing, Removed, Replaced, Slices, Taken};
pub use store_writer::PartSizes;
pub use transfer_cost::TransferCost;
pub use write_times::WriteTimes;

pub use crate::raft::{Follower, Role, TraceContext};
pub use crate::store::Kept;
