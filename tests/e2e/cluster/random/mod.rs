//! Random faults that overlap, while clients use every feature (tests/README.md#random-faults).
//!
//! | file | job |
//! |---|---|
//! | `run.rs` | the tests: episodes of faults, each followed by a recovery |
//! | `setup.rs` | what a seed chooses, and the members' settings |
//! | `pod.rs` | one member with its sidecar, disk, clock and failpoints |
//! | `sites.rs` | the primary, its standby and their network; restarts what has crashed |
//! | `faults.rs` | the faults, and what each of them affects |
//! | `inject.rs` | begins and ends a fault |
//! | `overload.rs` | takes the machine's CPU time |
//! | `operator.rs` | the calls that change members, the leader and the history |
//! | `checks.rs` | progress, probes, hashes and restores; `metastore_tests::load` checks the rest |
//! | `slow_disks.rs` | progress while disks stay slow |
//! | `report.rs` | the timeline of a failure, and the totals |
//!
//! # What is checked
//!
//! Always:
//!
//! * Every response equals that of a model which follows the watches' events. No read is stale, no
//!   acknowledged write is lost, and every revision is the work of exactly one call or of the end
//!   of a lease.
//! * Watches have no gap and no repeat. A watch that requires a leader advances or ends within the
//!   limit, unless its member is paused or all disks hang.
//! * A lock's holder has the oldest key, and keeps it while its lease lasts. No lease ends before
//!   its TTL has passed.
//! * No program exits or panics unless a fault explains it, and reads, writes and lease calls fail
//!   only with documented codes.
//!
//! Every renewed lease gets a response within its TTL, which equals the limit. That is checked from
//! a recovery until the first fault other than slow disks, a stall of all disks, a clock jump, a
//! compaction or an outage of the object store. `checks.rs` and `slow_disks.rs` describe the checks
//! of progress.
//!
//! A site loses at most one disk in an episode. Failpoints crash or pause core between its steps,
//! and small limits make rare paths common. `proto/messages/src/failpoints.rs` lists both. They
//! exist only in builds with debug assertions.

mod checks;
mod faults;
mod inject;
mod operator;
mod overload;
mod pod;
mod report;
mod run;
mod setup;
mod sites;
mod slow_disks;
