//! Reads and writes the object store. Every function here blocks.

pub(super) mod archive;
mod connect;
mod directory;
mod identity;
mod listing;
pub(super) mod location;
pub(super) mod lock;
mod objects;
pub(super) mod prune;
mod redact;
pub(super) mod repository;
pub(super) mod restore;
pub(super) mod retry;
pub(super) mod search;
mod transport;
mod trust;
pub(super) mod upload;

#[cfg(test)]
mod tests;
