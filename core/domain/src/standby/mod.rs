//! The rules of a standby, which is a live, read-only copy of another cluster (the source), and of
//! the take-over, which makes the standby writable in place of its source. docs/design/standby.md
//! and docs/design/take-over.md explain the design, and `role.rs` defines the replicated state.
//!
//! One revision of the source is one log entry. The leader plans the watches that fetch revisions
//! and groups their events (`catch_up.rs`), and condenses a large revision (`condense.rs`). Every
//! member then checks and writes the entry (`revision.rs`). `auth/follow.rs` copies users, `lag.rs`
//! measures how far the standby is behind, and `forwarded.rs` records which revisions its own
//! clients have caused.
//!
//! `fence.rs` decides each step of a take-over from etcd, from what etcd reports
//! (`source_state.rs`). A source that is metastore is asked to hand over instead (`asking.rs`). The
//! tests of both ways visit every state, with crashes and an operator who interferes.

mod asking;
#[cfg(test)]
mod asking_tests;
pub mod catch_up;
mod condense;
mod fence;
#[cfg(test)]
mod fence_tests;
pub mod forwarded;
mod lag;
pub(crate) mod leases;
pub(crate) mod revision;
mod source_state;

pub use asking::{Asking, AskingFacts, AskingStep};
pub use catch_up::{Assembler, Gap, Part};
pub use condense::Condenser;
pub use fence::{Facts, FenceProgress, FenceStep, Outcome, Waiting};
pub use forwarded::Forwarded;
pub use lag::Lag;
pub use leases::UNKNOWN_TTL;
pub use source_state::{Obstacle, SourceMember, SourceState};
