//! The client of core's admin API.

pub mod client;

#[cfg(test)]
pub(crate) mod fake_core;
