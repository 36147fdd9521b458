//! gRPC messages that the client has compressed. As in etcd, gzip is the only encoding.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use http::{HeaderMap, HeaderName};
use tonic::Status;

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// The limit of gzip *members* (concatenated gzip streams) in one message. Clients send one, and
/// each costs a new decoder.
const MEMBERS_MAX: usize = 16;

/// Whether the messages of a call may be compressed. An unknown encoding is an error.
pub fn is_requested(metadata: &HeaderMap) -> Result<bool, Status> {
    match metadata.get(&ENCODING).map(|encoding| encoding.as_bytes()) {
        None | Some(b"" | b"identity") => Ok(false),
        Some(b"gzip") => Ok(true),
        Some(other) => {
            let shown = String::from_utf8_lossy(other.get(..64).unwrap_or(other));
            let text = format!("grpc: Decompressor is not installed for grpc-encoding {shown:?}");
            Err(Status::unimplemented(text))
        }
    }
}

/// Decompresses a message. Stops and returns `None` as soon as the result exceeds `limit` bytes.
pub fn expand(mut compressed: &[u8], limit: usize) -> Result<Option<Bytes>, Status> {
    let broken = |reason: &dyn std::fmt::Display| {
        Status::internal(format!("grpc: failed to decompress the message: {reason}"))
    };
    let mut message = Vec::new();
    for _ in 0..MEMBERS_MAX {
        let room = limit - message.len();
        let mut member = GzDecoder::new(&mut compressed).take(room as u64 + 1);
        if member.read_to_end(&mut message).map_err(|error| broken(&error))? > room {
            return Ok(None);
        }
        drop(member);
        if compressed.is_empty() {
            message.shrink_to_fit();
            return Ok(Some(message.into()));
        }
    }
    Err(broken(&"it has more than 16 gzip members"))
}

pub fn too_long(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message after decompression larger than max {limit}"
    ))
}
