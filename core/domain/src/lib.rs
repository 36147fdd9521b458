//! The rules of the store, as pure functions.
//!
//! A [`Machine`] takes a [`Command`] and a [`View`] of the stored rows, and returns [`Effects`]:
//! the outcome, the rows to write and the events for watchers. Nothing here reads a clock, a disk
//! or a random number, so all members that apply the same commands reach the same state.
//!
//! A command starts in `machine/state_machine.rs`.

pub mod alarm;
pub mod auth;
pub mod cluster;
pub mod command;
pub mod effects;
pub mod fault;
pub mod kv;
pub mod lease;
pub mod machine;
pub mod mvcc;
pub mod quota;
pub mod rejection;
pub mod role;
pub mod standby;
pub mod txn;
pub mod undo;
pub mod usage;
pub mod vacancy;
pub mod view;
pub mod watch;

pub use command::Command;
pub use effects::{Effects, Event, Mutation, Response};
pub use fault::{Fault, FaultKind, Remedy};
pub use kv::key::KeyRange;
pub use kv::revision::Revision;
pub use kv::version::{KeyValue, RowRef, Version};
pub use machine::state_machine::Machine;
pub use rejection::Rejection;
pub use view::{At, Order, Overlay, Timeline, View};
