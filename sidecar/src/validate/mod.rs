//! Checks the settings, and whether core can run on this machine. `metastore-sidecar validate`
//! prints the result. Before it starts, the sidecar checks the settings and runs the checks of
//! `machine.rs`. Only `validate` contacts the object store, resolves the peer URLs, predicts core's
//! refusal of a data directory, and checks the systemd units.
//!
//! An invalid setting is always an error. A problem with the machine is an error only while core is
//! not running, because a running core has shown that the machine is suitable.

pub mod core;
pub mod endpoint;
pub mod machine;
pub mod print;
pub mod report;

#[cfg(test)]
mod tests;
