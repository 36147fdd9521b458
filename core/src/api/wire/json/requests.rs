//! Splits the body of a JSON gateway request into JSON objects, and encodes each as a protobuf
//! message. An object is parsed only after all of it has arrived and its length has been checked.

use bytes::{Buf, Bytes, BytesMut};
use tonic::Status;

use super::schema::Schema;
use super::to_protobuf;
use crate::api::wire::framing::too_long;

/// This key in an error's metadata marks a request that cannot be read. Clients never see it.
pub const INVALID_JSON: &str = "metastore-invalid-json";
/// The allowance for field names and whitespace that is added to the size limit of a request.
const NAMES_BYTES: usize = 64 << 10;

/// How a body that contains no request is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfEmpty {
    /// It counts as one message with default values.
    Default,
    /// It yields no message.
    Nothing,
    /// It is refused with this text. So is a body whose objects contain no known field.
    Refuse(&'static str),
}

/// Collects the bytes of a body, and returns its requests one at a time.
pub struct JsonRequests {
    schema: &'static Schema,
    /// The longest accepted protobuf message, in bytes.
    limit: usize,
    /// What [`Self::finish`] does. It changes to `Nothing` once the body is known not to be empty.
    if_empty: IfEmpty,
    /// The bytes that have arrived and have not been returned as a message.
    bytes: BytesMut,
    scan: Scan,
    has_taken_one: bool,
}

/// The state of the search for the end of the first object.
#[derive(Default)]
struct Scan {
    /// The offset of the next byte to examine. If the buffer ends with a backslash in a string,
    /// this is one past the buffer's length, so that the escaped byte is skipped.
    at: usize,
    depth: usize,
    is_in_string: bool,
}

impl JsonRequests {
    pub fn new(schema: &'static Schema, limit: usize, if_empty: IfEmpty) -> Self {
        Self {
            schema,
            limit,
            if_empty,
            bytes: BytesMut::new(),
            scan: Scan::default(),
            has_taken_one: false,
        }
    }

    /// The number of bytes in memory.
    pub fn held(&self) -> usize {
        if self.bytes.is_empty() { 0 } else { self.bytes.capacity() }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The first message, if all of it has arrived.
    pub fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        if self.scan.at == 0 {
            // No object has begun, so only the filler before the next one is dropped.
            self.drop_with_filler(0);
            match self.bytes.first() {
                None => return Ok(None),
                Some(b'{') => {}
                Some(_) => return Err(invalid("a request is an object, and begins with {")),
            }
        }
        let end = self.scan.find_end(&self.bytes);
        // base64 takes four bytes for three.
        let json_max = self.limit.div_ceil(3) * 4 + NAMES_BYTES;
        if end.unwrap_or(self.bytes.len()) > json_max {
            return Err(Status::resource_exhausted(format!(
                "grpc: received message larger than max (more than {json_max} bytes of JSON)"
            )));
        }
        let Some(json) = end.and_then(|end| self.bytes.get(..end)) else { return Ok(None) };
        let message = to_protobuf::encode(self.schema, json).map_err(invalid)?;
        self.has_taken_one = true;
        self.drop_with_filler(json.len());
        self.scan = Scan::default();
        if message.len() > self.limit {
            return Err(too_long(message.len(), self.limit));
        }
        // The body is no longer empty, so `finish` must neither add a message nor refuse it. The
        // exception is `Refuse`, for which an object without a known field does not count.
        if self.if_empty == IfEmpty::Default || !message.is_empty() {
            self.if_empty = IfEmpty::Nothing;
        }
        Ok(Some(message.into()))
    }

    /// Handles the end of the body. Returns the default message or the error that [`IfEmpty`]
    /// prescribes if there was no request.
    pub fn finish(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.bytes.is_empty() {
            return Err(invalid("the body ends inside an object"));
        }
        match self.if_empty {
            IfEmpty::Default => Ok(Some(Bytes::new())),
            IfEmpty::Nothing => Ok(None),
            IfEmpty::Refuse(text) => Err(Status::invalid_argument(text)),
        }
    }

    /// Drops `len` bytes and the whitespace after them. After the first request, everything up to
    /// the next `{` is dropped, because etcd also ignores stray bytes such as an extra `}`.
    fn drop_with_filler(&mut self, len: usize) {
        let is_filler = |byte: &&u8| {
            matches!(byte, b' ' | b'\t' | b'\r' | b'\n') || (self.has_taken_one && **byte != b'{')
        };
        let dropped_len = len + self.bytes.iter().skip(len).take_while(is_filler).count();
        self.bytes.advance(dropped_len);
        // Copy a short remainder into a new buffer. It would otherwise keep the allocation of the
        // long object alive, which `held` no longer counts.
        if dropped_len > self.bytes.len() {
            self.bytes = BytesMut::from(&*self.bytes);
        }
    }
}

impl Scan {
    /// Continues the search, and returns the length of the first object once its end has arrived.
    /// Only brackets and strings are tracked; the parser validates the rest.
    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        while let Some(byte) = bytes.get(self.at) {
            self.at += 1;
            match (self.is_in_string, byte) {
                (_, b'"') => self.is_in_string = !self.is_in_string,
                (true, b'\\') => self.at += 1,
                (false, b'{' | b'[') => self.depth += 1,
                (false, b'}' | b']') if self.depth <= 1 => return Some(self.at),
                (false, b'}' | b']') => self.depth -= 1,
                _ => {}
            }
        }
        None
    }
}

fn invalid(reason: impl std::fmt::Display) -> Status {
    let mut status = Status::invalid_argument(format!("metastore: invalid JSON: {reason}"));
    status.metadata_mut().insert(INVALID_JSON, 1.into());
    status
}
