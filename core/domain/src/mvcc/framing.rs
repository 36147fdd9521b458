//! Writes a row into a response as a protobuf message. The stored fields of a row are already in
//! that encoding, so only the key and the lengths are added.

use bytes::{BufMut, BytesMut};

use crate::RowRef;
use crate::kv::version::{KEY_TAG, put_varint, varint_len};

/// Appends a row as a `KeyValue` message in a repeated protobuf field: `tag`, length, message.
pub fn put_framed(out: &mut BytesMut, tag: u8, row: RowRef<'_>) {
    let key_len = row.key.len();
    let len = key_value_len(row);
    out.reserve(1 + varint_len(len as u64) + len);
    out.put_u8(tag);
    put_varint(out, len as u64);
    out.put_u8(KEY_TAG);
    put_varint(out, key_len as u64);
    out.put_slice(row.key);
    out.put_slice(row.fields);
}

/// The number of bytes that [`put_framed`] writes for the whole row. The value is counted even if
/// it is stored apart and has not been read.
pub fn framed_len(row: RowRef<'_>) -> usize {
    let len = key_value_len(row);
    1 + varint_len(len as u64) + len
}

/// The length of the `KeyValue` message: the key's one-byte tag, its length, the key, and the other
/// fields.
fn key_value_len(row: RowRef<'_>) -> usize {
    1 + varint_len(row.key.len() as u64) + row.key.len() + row.whole_len()
}
