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
