//! Checks the settings, and whether core can run on this machine. `metastore-sidecar validate`
//! prints the result. The sidecar runs the same checks before it starts, except that it does not
//! contact the object store.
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
