//! Reads the few fields that the load needs from protobuf, without copying the values.

use prost::encoding::decode_varint;

/// Of a field in a `Scanner`, this much is kept: a key and its revisions.
const HEAD_BYTES: usize = 128;
/// What gRPC puts in front of a message.
const PREFIX_BYTES: usize = 5;
const LENGTH_DELIMITED: u64 = 2;

/// etcd's messages have only numbers and bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Field<'a> {
    pub(super) tag: u64,
    /// The value of a number, or the length of bytes.
    pub(super) number: u64,
    /// Fewer than `number` if the message is cut off.
    pub(super) bytes: &'a [u8],
}

/// The field at the front of `rest`, and how many of its bytes are cut off.
fn next<'a>(rest: &mut &'a [u8]) -> Option<(Field<'a>, usize)> {
    let key = varint(rest)?;
    let number = varint(rest)?;
    let length = if key & 7 == LENGTH_DELIMITED { usize::try_from(number).ok()? } else { 0 };
    let bytes = rest.split_off(..length.min(rest.len()))?;
    Some((Field { tag: key >> 3, number, bytes }, length - bytes.len()))
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    // prost allocates its errors, and each message would end with one.
    if rest.is_empty() { None } else { decode_varint(rest).ok() }
}

pub(super) fn fields(mut message: &[u8]) -> impl Iterator<Item = Field<'_>> {
    std::iter::from_fn(move || next(&mut message).map(|(field, _)| field))
}

/// A field that is absent is zero and empty.
pub(super) fn field(message: &[u8], tag: u64) -> Field<'_> {
    fields(message).find(|field| field.tag == tag).unwrap_or_default()
}

/// The revision in a `ResponseHeader`.
pub(super) fn header_revision(header: &[u8]) -> u64 {
    field(header, 3).number
}

/// The key of a `KeyValue`.
pub(super) fn key(pair: &[u8]) -> &[u8] {
    field(pair, 1).bytes
}

pub(super) fn mod_revision(pair: &[u8]) -> u64 {
    field(pair, 3).number
}

/// Finds the fields of one response of any size while its chunks arrive.
pub(super) struct Scanner {
    held: Vec<u8>,
    skipped: usize,
}

impl Scanner {
    pub(super) fn new() -> Self {
        Self { held: Vec::new(), skipped: PREFIX_BYTES }
    }

    /// Passes on the beginning of each field.
    pub(super) fn scan(&mut self, mut chunk: &[u8], mut take: impl FnMut(Field<'_>)) {
        while !chunk.is_empty() {
            let skipped = self.skipped.min(chunk.len());
            self.skipped -= skipped;
            chunk = chunk.split_at(skipped).1;
            let (head, after) = chunk.split_at(chunk.len().min(HEAD_BYTES - self.held.len()));
            self.held.extend_from_slice(head);
            chunk = after;
            self.take_held(&mut take);
        }
    }

    fn take_held(&mut self, take: &mut impl FnMut(Field<'_>)) {
        loop {
            let mut rest = self.held.as_slice();
            let Some((field, missing)) = next(&mut rest) else { return };
            if missing > 0 && self.held.len() < HEAD_BYTES {
                return;
            }
            take(field);
            self.skipped = missing;
            let used = self.held.len() - rest.len();
            self.held.drain(..used);
        }
    }
}

#[cfg(test)]
mod tests {
    use metastore_messages::etcdserverpb::RangeResponse;
    use metastore_messages::mvccpb::KeyValue;

    use super::*;
    use crate::wire::encode;

    #[test]
    fn the_keys_of_a_page_are_found_in_chunks_of_any_size() {
        let pair = |bytes: usize| KeyValue {
            key: "key".into(),
            mod_revision: bytes.try_into().unwrap(),
            value: vec![0xff; bytes].into(),
            ..KeyValue::default()
        };
        let kvs = [1, 10_000, 2, 3, 120, 300].map(pair).into();
        let page = encode(&RangeResponse { kvs, more: true, ..RangeResponse::default() });
        for size in [1, 7, 127, 128, 129, 20_000] {
            let mut scanner = Scanner::new();
            let mut found = Vec::new();
            for chunk in page.chunks(size) {
                scanner.scan(chunk, |field| found.push((field.tag, mod_revision(field.bytes))));
            }
            assert_eq!(found, [(2, 1), (2, 10_000), (2, 2), (2, 3), (2, 120), (2, 300), (3, 0)]);
        }
    }
}
