//! The status of this member, which all threads can read without waiting for the consensus thread
//! or the disk.
//!
//! All threads share one [`MemberStatus`]. The facts that change rarely form one immutable
//! [`MemberState`] (`state.rs`), and a task can wait for it to change. Counters and revisions are
//! atomics. They are declared in `numbers.rs`, and their getters and setters are grouped by subject
//! in the other files.
//!
//! | thread | publishes |
//! |---|---|
//! | `consensus` | time, revisions, role, totals, alarms; and its progress, and which disk call it is in |
//! | `upkeep` | each second: whether it can read the store and write to the directory; the free space |
//! | `usage` | what the prefixes with a quota contained at its scan; each write adds its changes |
//! | `reclaim` | since when it reclaims space |
//! | `serve-N` | numbers of connections, watchers, and proposals under way |
//! | main | the phase of the process, warnings, and the fault that stops it |
//! | `admin` | when the sidecar last called, and whether the member drains |
//!
//! The sidecar receives the whole status through `api/admin/observe.rs`, even while the disk hangs.

mod candidates;
mod consensus;
mod contents;
pub(super) mod delays;
mod disk;
mod final_upload;
mod fitness;
mod liveness;
mod numbers;
mod object_store_clock;
mod process;
pub(super) mod quotas;
pub(super) mod reservations;
mod revisions;
pub(super) mod scale;
mod sent_snapshots;
mod sidecar;
mod state;
mod stored_log;
mod waiting;

pub use fitness::{Unfit, Withheld};
pub use liveness::{DiskCall, Operation};
pub use numbers::MemberStatus;
pub use process::ReplayProgress;
pub use state::{MemberState, Phase};
pub use waiting::Waiting;
