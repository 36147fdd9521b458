//! One version of a key, kept in etcd's wire format.
//!
//! The bytes are fields 2 to 6 of etcd's `mvccpb.KeyValue` in canonical order (`create_revision`,
//! `mod_revision`, `version`, `value`, `lease`; zero fields left out). They are encoded once, when
//! the put is applied; the row on disk, the response to a range, the watch event and HashKV all
//! copy them. Prefixing them with the encoded key gives a complete `KeyValue`.
//!
//! A large value *lies apart*: it is stored in the column `values`, not in its row. Instead of the
//! value, the row has the value's length and checksum (CRC-32C), after the tag 0. That is enough to
//! list keys, to delete them, to count bytes and to hash, without reading the value. A version is
//! *whole* when its value is among its fields.

use bytes::{BufMut, Bytes, BytesMut};

use crate::Revision;

/// The protobuf tag of the key, which precedes the fields. A tag is the field number shifted left
/// by 3, plus the wire type: 0 for a varint, and 2 for bytes.
pub const KEY_TAG: u8 = (1 << 3) | 2;
const CREATE_TAG: u8 = 2 << 3;
const MODIFIED_TAG: u8 = 3 << 3;
const VERSION_TAG: u8 = 4 << 3;
const VALUE_TAG: u8 = (5 << 3) | 2;
const LEASE_TAG: u8 = 6 << 3;
/// In the place of [`VALUE_TAG`] when the value lies apart. No protobuf field has the number 0.
const APART_TAG: u8 = 0;
const CRC_LEN: usize = 4;
/// The longest encoding of a tag and a 64-bit varint.
const TAGGED_NUMBER_MAX: usize = 11;
/// The capacity that is reserved for the fields other than the value. Longer fields grow the
/// buffer.
const NUMBERS_CAPACITY: usize = 36;
/// The capacity that is reserved for the length and checksum of a value, and for the lease.
const APART_TAIL_CAPACITY: usize = 32;

/// Values of 4 KiB and more are stored apart from their rows. That saves copying them when a
/// version is superseded and whenever RocksDB merges files (`docs/design/storage.md`).
///
/// Rows of either kind can be read, but changing this threshold requires a new storage format:
/// after a crash, the rest of a large change must be written in the same way as its first part.
pub const APART_BYTES: usize = 4 << 10;

/// One version of a key: where it was written, and its encoded fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub modified: Revision,
    pub fields: Bytes,
}

/// A key with one of its versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    pub version: Version,
}

/// A key with one of its versions, borrowed from where it is stored.
#[derive(Debug, Clone, Copy)]
pub struct RowRef<'a> {
    pub key: &'a [u8],
    pub modified: Revision,
    pub fields: &'a [u8],
}

/// What a row keeps of a value that lies apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Apart {
    /// In bytes; never 0.
    pub len: usize,
    /// CRC-32C of the value.
    pub crc: u32,
}

/// The decoded fields of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Fields<'a> {
    pub create: i64,
    pub modified: i64,
    pub version: i64,
    /// Empty when the value lies apart.
    pub value: &'a [u8],
    pub apart: Option<Apart>,
    pub lease: i64,
    /// Length of the fields before the value. A keys-only response has these fields and no others.
    pub head_len: usize,
}

impl Version {
    pub fn encode(create: i64, modified: Revision, version: i64, value: &[u8], lease: i64) -> Self {
        let mut out = BytesMut::with_capacity(value.len() + NUMBERS_CAPACITY);
        put_fields(&mut out, create, modified.main, version, value, lease);
        Self { modified, fields: out.freeze() }
    }

    /// The decoded fields. Rows are checked when they are read from disk
    /// (`store/codec.rs`), so that a version in memory always decodes.
    pub fn fields(&self) -> Fields<'_> {
        Fields::decode(&self.fields).unwrap_or_default()
    }

    /// Returns the value, which is empty if it lies apart.
    pub fn value(&self) -> Bytes {
        self.fields.slice_ref(self.fields().value)
    }

    /// The length of the encoded fields including the value, even if the value lies apart.
    pub fn whole_len(&self) -> usize {
        self.as_row_of(&[]).whole_len()
    }

    /// Returns the version as it is stored in its row. A value of at least `apart_bytes` is removed
    /// from the row, and is returned as the second element.
    pub fn stored(&self, apart_bytes: usize) -> (Self, Option<Bytes>) {
        // An empty value is never stored apart, even if `apart_bytes` is 0.
        if self.fields().value.len() < apart_bytes.max(1) {
            return (self.clone(), None);
        }
        (self.without_value(), Some(self.value()))
    }

    fn without_value(&self) -> Self {
        let Fields { value, lease, head_len, .. } = self.fields();
        let mut out = BytesMut::with_capacity(head_len + APART_TAIL_CAPACITY);
        out.put_slice(self.fields.get(..head_len).unwrap_or_default());
        out.put_u8(APART_TAG);
        put_varint(&mut out, value.len() as u64);
        out.put_u32(crc32c::crc32c(value));
        put_number(&mut out, LEASE_TAG, lease);
        Self { modified: self.modified, fields: out.freeze() }
    }

    /// Rebuilds the whole version from a row whose value lies apart. Returns `None` if `value` does
    /// not match the length and the checksum in the row.
    pub fn with_value(&self, value: &[u8]) -> Option<Self> {
        let mut out = BytesMut::with_capacity(self.whole_len());
        self.put_with_value(&mut out, value)?;
        Some(Self { modified: self.modified, fields: out.freeze() })
    }

    /// As [`Self::with_value`], but appends the fields to `out`.
    pub fn put_with_value(&self, out: &mut BytesMut, value: &[u8]) -> Option<()> {
        let Fields { create, modified, version, apart, lease, .. } = self.fields();
        let found = Apart { len: value.len(), crc: crc32c::crc32c(value) };
        if apart != Some(found) {
            return None;
        }
        put_fields(out, create, modified, version, value, lease);
        Some(())
    }

    pub fn is_whole(&self) -> bool {
        self.as_row_of(&[]).is_whole()
    }

    pub fn as_row_of<'r>(&'r self, key: &'r [u8]) -> RowRef<'r> {
        RowRef { key, modified: self.modified, fields: &self.fields }
    }
}

impl KeyValue {
    pub fn as_row(&self) -> RowRef<'_> {
        self.version.as_row_of(&self.key)
    }
}

impl RowRef<'_> {
    pub fn fields(&self) -> Fields<'_> {
        Fields::decode(self.fields).unwrap_or_default()
    }

    /// Whether the value is among the fields, or empty. Reads only the tags, because this is called
    /// for each row of each response.
    pub fn is_whole(&self) -> bool {
        let mut rest = self.fields.iter().peekable();
        for tag in [CREATE_TAG, MODIFIED_TAG, VERSION_TAG] {
            let is_present = rest.next_if_eq(&&tag).is_some();
            if is_present {
                // Skip the varint, which ends with its first byte below 0x80.
                rest.by_ref().find(|byte| **byte < 0x80);
            }
        }
        rest.next() != Some(&APART_TAG)
    }

    /// The length of the encoded fields including the value, even if the value lies apart.
    pub fn whole_len(&self) -> usize {
        if self.is_whole() {
            return self.fields.len();
        }
        match self.fields().apart {
            // Both forms have a one-byte tag and the length, so the value just replaces the
            // checksum.
            Some(apart) => self.fields.len() - CRC_LEN + apart.len,
            None => self.fields.len(),
        }
    }

    /// For a value that lies apart, returns the encoded bytes that precede the value (including its
    /// tag and length), the value's length and checksum, and the bytes that follow it. Returns
    /// `None` if the version is whole.
    pub fn around_value(&self) -> Option<(BytesMut, Apart, &[u8])> {
        if self.is_whole() {
            return None;
        }
        let Fields { apart, head_len, .. } = self.fields();
        let apart = apart?;
        let mut before = BytesMut::with_capacity(head_len + TAGGED_NUMBER_MAX);
        before.put_slice(self.fields.get(..head_len)?);
        before.put_u8(VALUE_TAG);
        put_varint(&mut before, apart.len as u64);
        // In the row, the checksum is where the value would be.
        let tail_offset = before.len() + CRC_LEN;
        Some((before, apart, self.fields.get(tail_offset..)?))
    }

    pub fn to_owned(&self) -> KeyValue {
        KeyValue {
            key: Bytes::copy_from_slice(self.key),
            version: Version {
                modified: self.modified,
                fields: Bytes::copy_from_slice(self.fields),
            },
        }
    }
}

impl<'a> Fields<'a> {
    /// `None` when the bytes are not the canonical encoding of a version.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut rest = bytes;
        let create = take_number(&mut rest, CREATE_TAG)?;
        let modified = take_number(&mut rest, MODIFIED_TAG)?;
        let version = take_number(&mut rest, VERSION_TAG)?;
        let head_len = bytes.len() - rest.len();
        let mut fields = Self { create, modified, version, head_len, ..Self::default() };
        if let [tag @ (VALUE_TAG | APART_TAG), after @ ..] = rest {
            rest = after;
            let len = usize::try_from(take_varint(&mut rest)?).ok()?;
            if len == 0 {
                // The canonical encoding omits an empty value.
                return None;
            }
            if *tag == VALUE_TAG {
                (fields.value, rest) = rest.split_at_checked(len)?;
            } else {
                let (crc, after) = rest.split_first_chunk::<CRC_LEN>()?;
                fields.apart = Some(Apart { len, crc: u32::from_be_bytes(*crc) });
                rest = after;
            }
        }
        fields.lease = take_number(&mut rest, LEASE_TAG)?;
        rest.is_empty().then_some(fields)
    }
}

fn put_fields(
    out: &mut BytesMut,
    create: i64,
    modified: i64,
    version: i64,
    value: &[u8],
    lease: i64,
) {
    put_number(out, CREATE_TAG, create);
    put_number(out, MODIFIED_TAG, modified);
    put_number(out, VERSION_TAG, version);
    if !value.is_empty() {
        out.put_u8(VALUE_TAG);
        put_varint(out, value.len() as u64);
        out.put_slice(value);
    }
    put_number(out, LEASE_TAG, lease);
}

fn put_number(out: &mut BytesMut, tag: u8, number: i64) {
    if number != 0 {
        out.put_u8(tag);
        put_varint(out, number.cast_unsigned());
    }
}

/// Appends a protobuf varint.
pub fn put_varint(out: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        out.put_u8((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

/// Bytes that [`put_varint`] takes for a number.
pub const fn varint_len(number: u64) -> usize {
    // Setting the lowest bit makes 0 take one byte. Each byte holds 7 bits.
    let bits = 64 - (number | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

/// Reads the field `tag` from the front of `rest`. An absent field is zero. Returns `None` for an
/// invalid varint or an explicit zero, which the canonical encoding never contains.
fn take_number(rest: &mut &[u8], tag: u8) -> Option<i64> {
    match rest {
        [first, after @ ..] if *first == tag => {
            *rest = after;
            take_varint(rest).filter(|number| *number != 0).map(u64::cast_signed)
        }
        _ => Some(0),
    }
}

/// Reads a varint. Accepts only the shortest encoding of a number.
fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0u64;
    for shift in (0..64).step_by(7) {
        let (&byte, after) = rest.split_first()?;
        *rest = after;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            let is_shortest = byte != 0 || shift == 0;
            // The tenth byte, at shift 63, has room for only one bit.
            let fits = byte <= 1 || shift < 63;
            return (is_shortest && fits).then_some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_canonical_encoding_decodes() {
        let encodings: [&[u8]; 6] = [
            // A zero that is written out; a number and a length with a needless last byte.
            &[CREATE_TAG, 0],
            &[CREATE_TAG, 0x81, 0],
            &[VALUE_TAG, 0],
            &[VALUE_TAG, 0x81, 0, b'v'],
            // More bits than a number has; fields in another order.
            &[CREATE_TAG, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2],
            &[MODIFIED_TAG, 1, CREATE_TAG, 1],
        ];
        for bytes in encodings {
            assert_eq!(Fields::decode(bytes), None, "{bytes:02x?}");
        }
        let largest = Version::encode(-1, Revision::new(i64::MAX, 0), 1, b"v", i64::MIN);
        assert_eq!(largest.fields().create, -1);
        assert_eq!(largest.fields().lease, i64::MIN);
    }

    proptest! {
        #[test]
        fn fields_survive_the_round_trip(
            create in 0i64.., main in 1i64.., version in 0i64.., lease: i64,
            value in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let at = Revision::new(main, 3);
            let encoded = Version::encode(create, at, version, &value, lease);
            let fields = encoded.fields();
            prop_assert_eq!(fields.create, create);
            prop_assert_eq!(fields.modified, main);
            prop_assert_eq!(fields.version, version);
            prop_assert_eq!(fields.value, &value[..]);
            prop_assert_eq!(fields.lease, lease);
        }

        #[test]
        fn a_value_that_lies_apart_comes_back(
            create in 0i64.., main in 1i64.., lease: i64,
            value in proptest::collection::vec(any::<u8>(), 1..300),
        ) {
            let whole = Version::encode(create, Revision::new(main, 3), 7, &value, lease);
            let reference = whole.without_value();
            prop_assert_eq!(reference.whole_len(), whole.fields.len());
            prop_assert_eq!(whole.whole_len(), whole.fields.len());
            prop_assert!(whole.is_whole() && !reference.is_whole());
            let row = RowRef { key: b"k", modified: whole.modified, fields: &reference.fields };
            let (before, _, after) = row.around_value().unwrap();
            prop_assert_eq!([&before[..], &value[..], after].concat(), whole.fields.to_vec());
            prop_assert_eq!(reference.with_value(&value[1..]), None);
            prop_assert_eq!(reference.with_value(&value), Some(whole));
        }

        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _decoded = Fields::decode(&bytes);
        }

        #[test]
        fn varint_len_is_what_put_varint_writes(number: u64) {
            let mut out = BytesMut::new();
            put_varint(&mut out, number);
            prop_assert_eq!(out.len(), varint_len(number));
        }
    }
}
