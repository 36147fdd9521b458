//! Reads keys and events from the store, and finds the watchers of each event. Nothing here runs on
//! the consensus thread.

mod deliveries;
pub(super) mod event_log;
mod event_reads;
pub(super) mod log_reads;
pub(super) mod long_events;
mod lookups;
mod page_counts;
pub mod preloads;
mod reader;
pub(super) mod slices;
mod watch_holds;
pub mod watch_hub;
mod watch_passes;
mod watch_rights;

pub use reader::{Reader, Unreadable};
