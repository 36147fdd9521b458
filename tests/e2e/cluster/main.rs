//! Several real members: they find each other, replicate, and survive what happens to a minority of
//! them.
//!
//! The tests cover bootstrap, membership changes, snapshots, partitions, full, slow and hung disks,
//! reads that miss the page cache, long deletes, random faults, and pods that follow a fake
//! StatefulSet.
//!
//! `incidents` causes each incident of a table, and every member that responds must name the member
//! and the cause. It also checks `status --may-stop`, compaction without the leader's sidecar, and
//! that a calm cluster has no findings. Its incidents about CPU require the right to create a
//! cgroup. `leadership` checks the target of each kind of transfer, the voluntary transfers and
//! their backoff.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod changes;
mod data;
mod faults;
mod first_start;
mod harness;
mod ids;
mod incidents;
mod leadership;
mod log;
mod long_delete;
mod lost_volume;
mod network;
mod pods;
mod processes;
mod random;
mod readiness;
mod renewals;
mod slow_disks;
mod slow_reads;
mod slow_syncs;
mod stalled_disks;
mod stepping_aside;
mod unsupported;
mod upgrade;
