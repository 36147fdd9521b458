//! Converts between JSON and encoded protobuf messages, by the descriptors of etcd's API.
//!
//! Neither direction builds a message in memory. A decoded request can take a hundred times its
//! length, and a response can be longer than the memory.

pub mod requests;
pub mod responses;
pub mod schema;
mod to_protobuf;

#[cfg(test)]
mod tests;
