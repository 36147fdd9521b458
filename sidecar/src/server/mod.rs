//! The sidecar's HTTP server, which serves the probes, the status page and the metrics. Every
//! response is built from memory, without a call to core.

pub mod guard;
pub mod json;
pub mod listen;
pub mod page;
pub mod probes;
pub mod router;
pub mod serve;
pub mod state;
mod web_pages;
