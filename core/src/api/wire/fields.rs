//! Walks the fields of an encoded protobuf message without decoding them.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Iterates over the length-delimited fields of a message, as pairs of field number and content.
/// Other fields are skipped, and the iteration ends silently at the first decoding error.
pub(crate) fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (tag, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let len = decode_varint(&mut message).ok()?;
                return Some((tag, message.split_off(..usize::try_from(len).ok()?)?));
            }
            skip_field(kind, tag, &mut message, DecodeContext::default()).ok()?;
        }
    })
}
