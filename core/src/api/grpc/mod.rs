//! The three shapes of a gRPC call: unary, server stream and bidirectional stream.

pub(super) mod counted;
pub mod request_body;
pub mod rpc;
mod txn_kind;
