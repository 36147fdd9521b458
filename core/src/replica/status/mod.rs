//! What other threads see of this member: numbers and short lists that they read without waiting.
//!
//! One [`MemberStatus`] is shared by all threads. The functions that write a number are in the same file
//! as those that read it:
//!
//! | question | file |
//! |---|---|
//! | which revisions are there, and may the newest rows be read | `revisions.rs` |
//! | how does the member stand in its cluster | `consensus.rs` |
//! | what is stored, and which alarms are raised | `contents.rs` |
//! | which time is it for the store | `time.rs` |
//! | starting, replaying or serving, and with which warnings | `process.rs` |
//! | do the loops go on, and is the consensus thread inside a call of the disk | `liveness.rs` |
//! | what is known of the disk | `disk.rs` |
//! | should clients go to another member | `fitness.rs` |
//!
//! The threads show different things:
//!
//! | thread | shows |
//! |---|---|
//! | `consensus` | time, revisions, role, totals, alarms; and that it goes on, or which call of the disk it is in |
//! | `upkeep` | each second: whether it can read the store and write to the directory; the free space |
//! | `reclaim` | since when it gives space back |
//! | `serve-N` | numbers of connections, watchers, and proposals under way |
//! | main | the phase of the process, warnings, and the fault that ends it |
//! | `admin` | when the sidecar last called, and whether the member drains |
//!
//! The sidecar gets all of it from `api/admin/observe.rs`, also while the disk hangs.

mod consensus;
mod contents;
pub(super) mod delays;
mod disk;
mod fitness;
mod integrity;
mod liveness;
mod numbers;
mod process;
pub(super) mod reservations;
mod revisions;
mod sent_snapshots;
mod time;

pub use fitness::Unfit;
pub use liveness::Operation;
pub use numbers::MemberStatus;
pub use process::Phase;
