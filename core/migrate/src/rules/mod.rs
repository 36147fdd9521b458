//! Decides which migration step may run on a host, and which actions it performs. The rules are
//! pure functions of [`Facts`]. docs/design/migration.md explains why no write is lost.
//!
//! `record.rs` defines what a host remembers between steps, and `facts.rs` what it observes.
//! `order.rs` determines the order in which the members stop. `decide.rs` turns a [`Step`] into
//! actions or a [`Refusal`], using the rules in `forward.rs` and `backward.rs`. `advice.rs` finds
//! the command to run next, and `verification.rs` decides whether a move is complete.

mod action;
mod advice;
mod backward;
mod decide;
mod facts;
mod forward;
mod order;
mod progress;
mod record;
mod step;
mod verification;

pub(crate) use action::Action;
pub(crate) use advice::advice;
pub(crate) use decide::{decide, reads_cluster};
pub(crate) use facts::{Facts, Local, Other, Seen, View};
pub(crate) use forward::obstacles;
pub(crate) use order::{Order, Position, own_position};
pub(crate) use progress::pending_step;
pub(crate) use record::{
    Details, Direction, Evidence, KvHash, Member, Record, Route, Server, Stage,
};
pub(crate) use step::{Advice, EXPORT_FILE, Hosts, RECORD_FILE, Refusal, Step, Task};
pub(crate) use verification::{
    Served, awaits_verification, other_store, require_cluster_id, require_moved_data, two_stores,
};

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
