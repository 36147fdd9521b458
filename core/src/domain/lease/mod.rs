//! Leases: which exist (`table.rs`), and when they end (`expiry.rs`).

pub mod clock;
pub mod expiry;
mod table;

pub use table::Leases;
