//! The rules of a standby. docs/design/standby.md has the reasons.
//!
//! One revision of the source is one log entry. The leader plans the watches that fetch revisions
//! (`catch_up.rs`), groups their events (`assemble.rs`) and condenses a large revision
//! (`condense.rs`). Every member then checks and writes the entry (`revision.rs`). `auth/follow.rs`
//! copies users, `lag.rs` measures how far the standby is behind, and `forwarded.rs` records which
//! revisions its own clients have caused.

mod assemble;
pub mod catch_up;
mod condense;
pub mod forwarded;
mod lag;
pub(crate) mod leases;
pub(crate) mod revision;

pub use assemble::{Assembler, Gap, Part};
pub use condense::Condenser;
pub use forwarded::Forwarded;
pub use lag::Lag;
pub use leases::UNKNOWN_TTL;
