//! Leases: which exist (`table.rs`), when they end (`expiry.rs`), and the locks and elections that
//! clients build on them (`locks/`).

pub mod clock;
pub mod expiry;
mod id_table;
pub mod locks;
mod table;

pub use table::Leases;
