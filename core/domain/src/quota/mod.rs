//! The rules of quotas by key prefix (`docs/design/usage.md`). A member checks them before it
//! proposes a command. They never affect how a committed entry is applied.
//!
//! `growth.rs` computes how much a command adds to each prefix, and `balance.rs` decides whether
//! that growth fits. `allowance.rs` lets existing keys grow a little above a limit of bytes.

mod allowance;
mod amount;
mod balance;
mod growth;
mod prefixes;

pub use allowance::{Ceiling, CeilingTracker};
pub use amount::Amount;
pub use balance::{Balance, Limit, Verdict};
pub use growth::{Growth, growth_at_most, growth_in};
pub use prefixes::Prefixes;
