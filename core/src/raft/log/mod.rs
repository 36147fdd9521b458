//! The raft log: its interface, files for production, and memory for tests.

pub(super) mod cached;
pub mod files;
pub mod interface;
pub(super) mod lineage;
pub mod memory;
pub mod terms;

pub use interface::{EntryData, HardState, LogEntry, LogStart, LogStore, LogWrite};
