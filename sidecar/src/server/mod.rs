//! The HTTP port: probes, the page and metrics. Every response comes from memory.

pub mod guard;
pub mod json;
pub mod listen;
pub mod page;
pub mod probes;
pub mod router;
pub mod serve;
pub mod state;
