//! An encoded gRPC message to a client. Key-value rows and watch events are copied from the store
//! unchanged, because the store keeps them in the encoding that clients receive.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use tonic::Status;

use crate::api::limits::Share;

/// A response of up to this length is not charged to the budget: the call itself takes
/// about as much memory.
pub const UNCOUNTED_BYTES: usize = 4 << 10;
/// The most bytes of events or keys that are batched into one message of a stream. gRPC clients
/// accept 4 MiB by default, including the other fields.
pub const BATCH_BYTES_MAX: usize = (4 << 20) - 1024;

/// An encoded message, which is the concatenation of `head`, `body`, `rest` and `later`. The
/// division lets several responses share one `body`, and lets a long message grow without being
/// copied.
#[derive(Debug, Default)]
pub struct EncodedResponse {
    pub head: Bytes,
    pub body: Bytes,
    /// The parts after `body`. Most responses have none.
    pub rest: Vec<Bytes>,
    /// The end of a message that is too long to be kept in memory.
    pub later: Option<DeferredParts>,
    /// The memory that is charged for this message to the budget for clients.
    pub memory: Option<Share>,
}

/// Parts that are read from the store while the client takes the message. Their length must be
/// known in advance, because gRPC sends it first.
pub struct DeferredParts {
    pub len: usize,
    /// The length of the longest row.
    pub longest: usize,
    pub next: ReadNextPart,
}

/// Reads the next part, of about the given length, or returns `None` at the end. It may block on
/// the disk.
pub type ReadNextPart = Box<dyn FnMut(usize) -> Result<Option<Bytes>, Status> + Send>;

impl fmt::Debug for DeferredParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeferredParts").field("len", &self.len).finish_non_exhaustive()
    }
}

impl EncodedResponse {
    pub fn of(message: &impl Message) -> Self {
        Self::new(message.encode_to_vec().into(), Bytes::new())
    }

    pub fn new(head: Bytes, body: Bytes) -> Self {
        Self { head, body, ..Self::default() }
    }

    #[expect(clippy::len_without_is_empty, reason = "an empty message is a message")]
    pub fn len(&self) -> usize {
        self.held_len() + self.later.as_ref().map_or(0, |later| later.len)
    }

    /// The bytes of the parts that are in memory.
    pub fn held_len(&self) -> usize {
        self.head.len() + self.body.len() + self.rest.iter().map(Bytes::len).sum::<usize>()
    }
}
