//! The commands of `metastore-migrate`.
//!
//! A migration is a series of steps, and each host keeps its progress in a *record*. `run.rs` runs
//! one step: `gather.rs` collects the facts, and `perform.rs` performs the actions. The larger
//! actions have their own files: `rehearsal.rs`, `settings.rs` (copies etcd's settings),
//! `etcd_data.rs` (restores a snapshot for etcd), `switch.rs` and `kubeadm.rs`. `evidence.rs`
//! observes the old server, so that `verify.rs` can check the new one.
//! `report.rs` prints the status and the next command.
//!
//! `control_plane.rs`, `drop_in.rs`, `purge.rs` and `unordered.rs` contain commands that need no
//! record. `checks.rs` contains the checks that the steps and these commands share.

mod checks;
pub(crate) mod control_plane;
pub(crate) mod drop_in;
mod etcd_data;
mod evidence;
mod gather;
mod health;
mod kubeadm;
mod members;
mod perform;
pub(crate) mod purge;
mod rehearsal;
mod rehearsal_in;
mod rehearsal_out;
mod report;
mod request;
mod run;
mod settings;
mod switch;
pub(crate) mod unordered;
mod verify;

pub(crate) use request::Request;
pub(crate) use run::{run, status};
