//! Forwards a client's write from a standby to its source, the cluster that it follows. The
//! response may be large, so only its header is decoded, and the rest is passed on part by part.

use bytes::{Buf, Bytes, BytesMut};
use metastore_messages::etcdserverpb::ResponseHeader;
use prost::Message;
use tonic::body::Body;
use tonic::{Request, Response, Status};

use super::client::{SourceClient, TIMEOUT, within};
use super::failure::{CallFailure, Refusal};
use super::raw;
use crate::rpc::{PREFIX_LEN, status};

/// The protobuf tag of the field `header` (number 1, length-delimited), with which every response
/// of etcd begins.
const HEADER_TAG: u8 = (1 << 3) | 2;
/// The protobuf tag of the varint field number 2, which is `succeeded` in the response to a
/// transaction, and `deleted` in the response to a delete.
const SECOND_FIELD_TAG: u8 = 2 << 3;
/// The longest encoding of the header.
const HEADER_BYTES_MAX: usize = 64;
/// A delete of millions of keys takes a minute. The client's own deadline usually comes first.
const WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(300);

/// Why the source has sent no response to a write.
#[derive(Debug)]
pub enum Unanswered {
    /// The write was not sent, or the standby's credentials were refused. It may be sent again.
    NotExecuted,
    /// The source has refused the write, as during and after a take-over. It may be sent again.
    Fenced(Status),
    /// The source has no space. etcd may have executed the write nevertheless.
    NoSpace,
    /// Any other failure, with the status to send to the client. The source may have executed the
    /// write.
    Failed(Status),
}

/// A response whose header has arrived.
#[derive(Debug)]
pub struct Incoming {
    pub revision: i64,
    /// The number of bytes after the header that [`Self::next`] has yet to return.
    pub left: usize,
    /// The bytes that were received together with the header, and are not returned yet.
    arrived: Bytes,
    body: Body,
}

impl SourceClient {
    /// Sends a framed message. It is repeated only if the source has refused the token.
    pub async fn relay(&self, path: &'static str, framed: Bytes) -> Result<Incoming, Unanswered> {
        let send = async |channel, request: Request<Bytes>| {
            let (metadata, _extensions, framed) = request.into_parts();
            let body = raw::send(channel, path, metadata, framed).await?;
            Incoming::open(body).await.map(Response::new)
        };
        // `try_call` itself fails only in the login after a refused token, so the write was not
        // executed.
        let Ok(outcome) = self.try_call(WRITE_TIMEOUT, framed, send).await else {
            return Err(Unanswered::NotExecuted);
        };
        outcome.map_err(|error| {
            use Refusal::{Fenced, NoUser, Permission, Token, UnknownUser};
            let for_client = Status::new(error.code(), error.message());
            match CallFailure::of(&error) {
                CallFailure::NotSent
                | CallFailure::Refused(Token | NoUser | UnknownUser | Permission) => {
                    Unanswered::NotExecuted
                }
                CallFailure::Refused(Fenced) => Unanswered::Fenced(for_client),
                CallFailure::NoSpace => Unanswered::NoSpace,
                CallFailure::Lost => Unanswered::Failed(status::CONNECTION_LOST.into()),
                CallFailure::Refused(_) | CallFailure::Other => Unanswered::Failed(for_client),
            }
        })
    }
}

impl Incoming {
    /// Reads the beginning of the response, and decodes its header.
    async fn open(mut body: Body) -> Result<Self, Status> {
        let mut arrived = BytesMut::new();
        while arrived.len() < PREFIX_LEN + HEADER_BYTES_MAX {
            match raw::next(&mut body).await {
                Ok(Some(part)) => arrived.extend_from_slice(&part),
                Err(error) if arrived.is_empty() => return Err(error),
                // Once a response has begun, the write was executed. A later error is therefore not
                // returned, because it could be mistaken for a refusal.
                Ok(None) | Err(_) => break,
            }
        }
        let mut arrived = arrived.freeze();
        let (revision, left) = take_header(&mut arrived).ok_or(status::CONNECTION_LOST)?;
        Ok(Self { revision, left, arrived, body })
    }

    /// Whether the compares of a transaction have succeeded. Call this before [`Self::next`].
    pub fn has_txn_succeeded(&self) -> bool {
        self.has_second_field()
    }

    /// Whether a delete has found any keys. Call this before [`Self::next`].
    pub fn has_deleted_keys(&self) -> bool {
        self.has_second_field()
    }

    /// Whether field number 2 follows the header. Protobuf omits a field that is 0 or false.
    fn has_second_field(&self) -> bool {
        self.arrived.first() == Some(&SECOND_FIELD_TAG)
    }

    /// Returns the next part of the response, or `None` at its end. After an error, the client
    /// cannot know the outcome of its write.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let part = if self.arrived.is_empty() {
            within(TIMEOUT, raw::next(&mut self.body)).await
        } else {
            Ok(Some(std::mem::take(&mut self.arrived)))
        };
        match part {
            Ok(Some(part)) if part.len() <= self.left => {
                self.left -= part.len();
                Ok(Some(part))
            }
            // The message is complete, so an error after it does not matter.
            Ok(None) | Err(_) if self.left == 0 => Ok(None),
            _ => Err(status::CONNECTION_LOST.into()),
        }
    }
}

/// Removes gRPC's prefix and the response header from `bytes`. Returns the header's revision, and
/// the length of the message after the header. Returns `None` unless the message is uncompressed
/// and begins with a complete header.
pub fn take_header(bytes: &mut Bytes) -> Option<(i64, usize)> {
    let is_compressed = bytes.try_get_u8().ok()? != 0;
    let message_len = bytes.try_get_u32().ok()? as usize;
    if is_compressed {
        return None;
    }
    let len_with_header = bytes.len();
    let first_tag = bytes.try_get_u8().ok()?;
    if first_tag != HEADER_TAG {
        return None;
    }
    let header = ResponseHeader::decode_length_delimited(&mut *bytes).ok()?;
    let header_len = len_with_header - bytes.len();
    let len_after_header = message_len.checked_sub(header_len)?;
    Some((header.revision, len_after_header))
}

#[cfg(test)]
mod tests {
    use metastore_messages::etcdserverpb::DeleteRangeResponse;

    use super::*;

    #[test]
    fn a_header_is_taken_only_if_it_is_complete_and_first() {
        let header = Some(ResponseHeader { revision: 7, cluster_id: 9, ..Default::default() });
        let whole = raw::framed(&DeleteRangeResponse { header, deleted: 3, prev_kvs: Vec::new() });
        let mut bytes = whole.clone();
        assert_eq!((take_header(&mut bytes), &bytes[..]), (Some((7, 2)), &[16, 3][..]));
        for len in 0..whole.len() - 2 {
            assert_eq!(take_header(&mut whole.slice(..len)), None, "{len} bytes");
        }
        let mut headless = raw::framed(&DeleteRangeResponse { deleted: 3, ..Default::default() });
        assert_eq!(take_header(&mut headless), None);
        let mut too_short = [&[0, 0, 0, 0, 1], &whole[PREFIX_LEN..]].concat().into();
        assert_eq!(take_header(&mut too_short), None);
    }
}
