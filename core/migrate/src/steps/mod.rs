//! The commands.
//!
//! `run.rs` runs a step: `gather.rs` collects the facts, and `perform.rs` performs the actions. The
//! largest of them have their own files: `rehearsal.rs`, `settings.rs` (the copy of etcd's
//! settings), `etcd_data.rs` (the restore of a snapshot), `switch.rs` and `kubeadm.rs`.
//! `drop_in.rs`, `purge.rs` and `parts.rs` have commands that need no record, and `checks.rs` has
//! the checks that they share with the rehearsal.

mod checks;
pub(crate) mod drop_in;
mod etcd_data;
mod gather;
mod health;
pub(crate) mod kubeadm;
mod members;
pub(crate) mod parts;
mod perform;
pub(crate) mod purge;
mod rehearsal;
mod request;
mod run;
mod settings;
mod switch;

pub(crate) use request::Request;
pub(crate) use run::{run, status};
