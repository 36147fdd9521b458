//! Decides which migration step may run on a host, and which actions it performs. The rules are
//! pure functions of [`Facts`]. docs/design/migration.md explains why no write is lost.
//!
//! `record.rs` defines what a host remembers between steps, and `facts.rs` what it observes.
//! `order.rs` determines the order in which the members stop. `decide.rs` turns a [`Step`] into
//! actions or a [`Refusal`], using the rules in `forward.rs` and `backward.rs`. `advice.rs` finds
//! the command to run next.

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

pub(crate) use action::Action;
pub(crate) use advice::advice;
pub(crate) use decide::{decide, reads_cluster};
pub(crate) use facts::{Facts, Local, Other, Seen, View};
pub(crate) use forward::obstacles;
pub(crate) use order::Order;
pub(crate) use progress::pending_step;
pub(crate) use record::{Details, Direction, Member, Record, Route, Server, Stage};
pub(crate) use step::{Advice, EXPORT_FILE, Hosts, Refusal, Step, Task};

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
