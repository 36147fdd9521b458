//! Are the settings right, and can core run on this machine? `metastore-sidecar validate` prints
//! the answer, and the sidecar runs the same checks before it starts.
//!
//! A mistake in the environment is always an error. A finding about the machine is an error only
//! while core does not run: a core that runs has shown that the machine suits it.

pub mod core;
pub mod machine;
pub mod print;
pub mod report;

#[cfg(test)]
mod tests;
