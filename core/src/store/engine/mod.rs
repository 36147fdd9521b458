//! The storage engine: its interface, RocksDB for production, and memory for tests.

pub mod budget;
pub mod interface;
pub mod leftovers;
mod level_zero;
mod long_keys;
pub mod manifest;
pub mod memory;
mod read_ahead;
pub mod rocks;
mod rocks_calls;
mod rocks_columns;
pub(crate) mod rocks_errors;
mod rocks_flush;
mod rocks_hiding;
pub(super) mod rocks_options;
mod rocks_rows;
mod rocks_verify;
mod small_files;
mod warm_order;
mod write_load;

pub use interface::{Cursor, Engine, NotCached, Pinned, Purpose, Reads, Stall, TableFile};
