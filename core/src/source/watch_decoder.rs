//! Decodes the body of a watch stream event by event, without holding a whole response in memory.

use bytes::{Buf, BytesMut};
use metastore_messages::{etcdserverpb as pb, mvccpb};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};

use super::client::RESPONSE_BYTES_MAX;
use crate::rpc::PREFIX_LEN;

/// The protobuf field number of `events` in `WatchResponse`.
const EVENTS: u32 = 11;
/// A field begins with at most two varints.
const HEAD_BYTES_MAX: usize = 20;

#[derive(Debug, PartialEq)]
pub enum Decoded {
    Event(mvccpb::Event),
    /// The end of a response, with all fields but its events.
    End(pb::WatchResponse),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a watch response does not decode, or contains an event of more than 64 MiB")]
pub struct Undecodable;

enum TakenField {
    /// More bytes are required, and nothing was taken.
    Incomplete,
    Event(mvccpb::Event),
    /// The field is not an event, and was merged into `other_fields`.
    Other,
}

/// Decodes the responses of a watch event by event. It holds at most one field, and the bytes of
/// the last [`Self::push`].
///
/// A delete of a million keys is one response, which a gRPC library would decode whole. Fragments
/// are no remedy: etcd takes quadratic time to cut them, which is minutes for such a delete.
#[derive(Debug, Default)]
pub struct WatchDecoder {
    buffer: BytesMut,
    /// The number of bytes of the current message that are not decoded yet, or `None` between two
    /// messages.
    left: Option<usize>,
    /// The fields of the current message that were decoded so far, except its events.
    other_fields: pb::WatchResponse,
}

impl WatchDecoder {
    /// Takes the next bytes of the HTTP body.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next event or the end of a response, or `None` if the decoder needs more bytes.
    pub fn pop(&mut self) -> Result<Option<Decoded>, Undecodable> {
        loop {
            let Some(left) = self.left else {
                // A message begins with gRPC's prefix: a compression flag, and the length.
                let Some(&prefix) = self.buffer.first_chunk::<PREFIX_LEN>() else {
                    return Ok(None);
                };
                let [compression, len @ ..] = prefix;
                // The call accepts no compression.
                if compression != 0 {
                    return Err(Undecodable);
                }
                self.left = Some(u32::from_be_bytes(len) as usize);
                self.buffer.advance(PREFIX_LEN);
                continue;
            };
            if left == 0 {
                self.left = None;
                return Ok(Some(Decoded::End(std::mem::take(&mut self.other_fields))));
            }
            match self.take_field(left)? {
                TakenField::Incomplete => return Ok(None),
                TakenField::Event(event) => return Ok(Some(Decoded::Event(event))),
                TakenField::Other => {}
            }
        }
    }

    /// Removes the next field from the buffer and decodes it, if all of its bytes have arrived.
    /// The current message has `left` more bytes.
    fn take_field(&mut self, left: usize) -> Result<TakenField, Undecodable> {
        let Some(head) = self.buffer.get(..left.min(HEAD_BYTES_MAX)) else {
            return Ok(TakenField::Incomplete);
        };
        let FieldHead { number, head_len, len } = field_head(head).ok_or(Undecodable)?;
        if len > left.min(RESPONSE_BYTES_MAX) {
            return Err(Undecodable);
        }
        let Some(field) = self.buffer.get(..len) else { return Ok(TakenField::Incomplete) };
        // The field is decoded from a slice, so that a key does not keep the buffer in memory.
        let taken = match field.get(head_len..) {
            Some(content) if number == EVENTS => {
                mvccpb::Event::decode(content).map(TakenField::Event)
            }
            _ => self.other_fields.merge(field).map(|()| TakenField::Other),
        };
        self.buffer.advance(len);
        self.left = Some(left - len);
        taken.map_err(|_error| Undecodable)
    }
}

/// What the first bytes of a protobuf field say about it.
struct FieldHead {
    number: u32,
    /// The length of the part before the content.
    head_len: usize,
    /// The length of the whole field.
    len: usize,
}

/// Decodes the start of the field with which `head` begins.
fn field_head(head: &[u8]) -> Option<FieldHead> {
    let mut rest = head;
    let (number, kind) = decode_key(&mut rest).ok()?;
    let content = match kind {
        WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
        // An event must be length-delimited.
        _ if number == EVENTS => return None,
        WireType::Varint => {
            // The value counts as part of the head.
            decode_varint(&mut rest).ok()?;
            0
        }
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    let head_len = head.len() - rest.len();
    Some(FieldHead { number, head_len, len: head_len.checked_add(content)? })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn response(values: &[Vec<u8>], revision: i64) -> pb::WatchResponse {
        let event = |value: &Vec<u8>| mvccpb::Event {
            kv: Some(mvccpb::KeyValue { value: value.clone().into(), ..Default::default() }),
            ..Default::default()
        };
        let header = (revision != 0).then(|| pb::ResponseHeader { revision, ..Default::default() });
        pb::WatchResponse {
            header,
            events: values.iter().map(event).collect(),
            ..Default::default()
        }
    }

    proptest! {
        #[test]
        fn responses_are_decoded_wherever_their_bytes_are_cut(
            responses in prop::collection::vec((any::<Vec<Vec<u8>>>(), -1..3_i64), 0..4),
            cut in 1..200_usize,
        ) {
            let mut bytes = Vec::new();
            let mut expected = Vec::new();
            for (values, revision) in responses {
                let mut response = response(&values, revision);
                bytes.push(0);
                bytes.extend((response.encoded_len() as u32).to_be_bytes());
                bytes.extend(response.encode_to_vec());
                expected.extend(response.events.drain(..).map(Decoded::Event));
                expected.push(Decoded::End(response));
            }
            let mut decoder = WatchDecoder::default();
            let mut found = Vec::new();
            for part in bytes.chunks(cut) {
                decoder.push(part);
                found.extend(std::iter::from_fn(|| decoder.pop().unwrap()));
            }
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn an_oversized_event_is_refused_before_it_arrives() {
        let mut decoder = WatchDecoder::default();
        decoder.push(&[0, 0xff, 0, 0, 0, 0x5a, 0x80, 0x80, 0x80, 0x40]);
        decoder.push(&[0; HEAD_BYTES_MAX]);
        assert_eq!(decoder.pop(), Err(Undecodable));
    }
}
