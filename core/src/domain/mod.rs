//! The rules of the store, as pure functions.
//!
//! A [`Machine`] takes a [`Command`] and a [`View`] of the stored rows, and returns [`Effects`]:
//! the answer, the rows to write and the events for watchers. Nothing here reads a clock, a disk or
//! a random number, so all members that apply the same commands reach the same state.
//!
//! | question | file |
//! |---|---|
//! | what a command changes | `state_machine.rs`, then `mvcc/put.rs`, `mvcc/delete.rs`, `txn/evaluate.rs` |
//! | which rows, totals and events a change makes | `mvcc/writer.rs` |
//! | which keys a range answers | `mvcc/range.rs` |
//! | which revisions can be read | `mvcc/compact.rs` |
//! | which watchers get an event | `watch/registry.rs` |
//! | when a lease ends | `lease/expiry.rs`, `lease/clock.rs` |
//! | what an alarm forbids | `alarm.rs` |
//! | which changes of the members are allowed | `admission.rs` (the leader, before it proposes), `membership.rs` |
//! | when a voter gets its id without a leader | `vacancy.rs` |
//! | when may a new cluster of several members begin | `founding.rs` |

pub mod admission;
pub mod alarm;
pub mod command;
pub mod effects;
pub mod fault;
pub mod founding;
pub mod key;
pub mod lease;
pub mod lookups;
pub mod marks;
pub mod member;
pub mod membership;
pub mod mvcc;
pub mod rejection;
pub mod revision;
pub mod state_machine;
pub mod txn;
pub mod vacancy;
pub mod version;
pub mod view;
pub mod watch;

pub use command::Command;
pub use effects::{Effects, Event, Mutation, Response};
pub use fault::{Fault, FaultKind};
pub use key::KeyRange;
pub use rejection::Rejection;
pub use revision::Revision;
pub use state_machine::Machine;
pub use version::{KeyValue, RowRef, Version};
pub use view::{At, Order, Overlay, Timeline, View};
