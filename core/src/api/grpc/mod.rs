//! The three shapes of a gRPC call: unary, server stream and bidirectional stream.

pub mod call_memory;
pub(super) mod counted;
pub mod read_ahead;
pub mod request_body;
mod request_memory;
pub mod rpc;
pub mod window;
