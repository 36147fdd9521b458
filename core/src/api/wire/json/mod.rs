//! Converts between JSON and encoded protobuf messages, using the descriptors of etcd's API.
//!
//! Neither direction builds a decoded message, because a decoded request can take a hundred times
//! its encoded length, and a response can be larger than the available memory.

pub mod requests;
pub mod responses;
pub mod schema;
mod to_protobuf;

#[cfg(test)]
mod tests;
