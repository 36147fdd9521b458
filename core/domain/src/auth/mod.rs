//! Users, roles and tokens, and the one place that decides whether a caller may make a request.
//!
//! `needs.rs` names the rights that a request needs, and [`Tables::check`] compares them with the
//! caller's rights. The same check runs before a read, before a proposal, and when the proposal is
//! applied. `change.rs` and `tokens.rs` contain the rules of the commands, which return the
//! [`Row`]s to store. docs/design/security.md explains the design.

mod caller;
mod change;
mod check;
mod eviction;
mod follow;
mod intervals;
mod needs;
mod row;
mod shared_map;
mod size;
mod state;
mod tables;
mod tokens;

#[cfg(test)]
mod tests;

pub use caller::Caller;
pub use eviction::{Evictions, LOGINS_IN_FLIGHT_MAX};
pub use needs::{Need, Needs};
pub use row::{Role, Row, Switch, Token, User};
pub use size::RestoredSize;
pub use state::Auth;
pub use tables::{ROOT, Tables};
pub use tokens::Tokens;
