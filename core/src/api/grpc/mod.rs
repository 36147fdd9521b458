//! The transport of gRPC calls, between HTTP and the handlers.
//!
//! `rpc.rs` runs unary and streaming calls, and `counted.rs` counts them. `request_body.rs` splits
//! a request into messages, and `from_wire.rs` decodes them. `read_ahead.rs` buffers the frames of
//! a client's stream.
//!
//! `call_memory.rs` and `request_memory.rs` charge calls and long requests to the memory budget,
//! and `window.rs` uses HTTP/2 flow control to hold back requests that have no memory yet.

pub mod call_memory;
pub(super) mod counted;
pub mod from_wire;
pub mod read_ahead;
pub mod request_body;
mod request_memory;
pub mod rpc;
pub mod window;
