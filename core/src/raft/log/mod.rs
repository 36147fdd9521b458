//! The raft log: its interface, an implementation on files for production, and an implementation in
//! memory for tests.

pub(super) mod cached;
pub mod files;
pub mod interface;
pub(super) mod lineage;
pub mod memory;
pub mod terms;

pub use interface::{EntryData, HardState, LogEntry, LogStart, LogStore, LogWrite};
