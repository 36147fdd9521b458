//! Maintenance.Snapshot: what the file has, which members and clients get it, and what it costs.

mod contents;
mod ends;
mod stream;
