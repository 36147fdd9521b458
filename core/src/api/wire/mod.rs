//! gRPC's framing, in both directions. Knows no RPC.

pub(super) mod fields;
pub mod framing;
pub(super) mod partial_requests;
pub mod response;
pub mod response_body;
