//! Encodes and decodes gRPC framing and the gateway's JSON. Nothing here depends on a particular
//! RPC.

pub(super) mod fields;
pub mod framing;
pub mod gzip;
pub mod json;
mod later_parts;
pub mod response;
pub mod response_body;
