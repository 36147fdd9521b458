//! gRPC's framing and the gateway's JSON, in both directions. Knows no RPC.

pub(super) mod fields;
pub mod framing;
pub mod gzip;
pub mod json;
mod later_parts;
pub mod response;
pub mod response_body;
