//! Splits DER (ITU-T X.690) into elements, and checks the content of the primitive types. An
//! *element* consists of a tag, a length and the content. `syntax.rs` builds its grammar from this.

/// The first byte of an element.
pub(super) mod tag {
    pub(crate) const BOOLEAN: u8 = 1;
    pub(crate) const INTEGER: u8 = 2;
    pub(crate) const BIT_STRING: u8 = 3;
    pub(crate) const OCTET_STRING: u8 = 4;
    pub(crate) const OBJECT_IDENTIFIER: u8 = 6;
    pub(crate) const UTF8_STRING: u8 = 12;
    pub(crate) const NUMERIC_STRING: u8 = 18;
    pub(crate) const PRINTABLE_STRING: u8 = 19;
    pub(crate) const T61_STRING: u8 = 20;
    pub(crate) const IA5_STRING: u8 = 22;
    pub(crate) const UTC_TIME: u8 = 23;
    pub(crate) const GENERALIZED_TIME: u8 = 24;
    pub(crate) const BMP_STRING: u8 = 30;
    pub(crate) const SEQUENCE: u8 = 0x30;
    pub(crate) const SET: u8 = 0x31;
    /// The context-specific tag `[0]` of a primitive element. Adding `n` gives the tag `[n]`.
    pub(crate) const CONTEXT_PRIMITIVE: u8 = 0x80;
    /// Like [`CONTEXT_PRIMITIVE`], for an element that contains other elements.
    pub(crate) const CONTEXT_CONSTRUCTED: u8 = 0xa0;
}

/// Splits off the first element, and returns its tag, its content and the remaining bytes. The tag
/// must be a single byte.
pub(super) fn split_element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    /// If all of these bits are set, the tag continues in the next byte.
    const MULTI_BYTE_TAG: u8 = 0x1f;
    let (&tag, rest) = der.split_first()?;
    if tag & MULTI_BYTE_TAG == MULTI_BYTE_TAG {
        return None;
    }
    let (length, rest) = split_length(rest)?;
    let (content, rest) = rest.split_at_checked(length as usize)?;
    Some((tag, content, rest))
}

/// Splits off a length, which must be in its shortest form. A length below 128 is a single byte. A
/// greater one is the byte `0x80 + n`, followed by `n` bytes. At most three are accepted.
fn split_length(bytes: &[u8]) -> Option<(u32, &[u8])> {
    match bytes {
        [length @ ..=0x7f, rest @ ..] | [0x81, length @ 0x80..=0xff, rest @ ..] => {
            Some((u32::from(*length), rest))
        }
        [0x82, high @ 1..=0xff, low, rest @ ..] => {
            Some((u32::from_be_bytes([0, 0, *high, *low]), rest))
        }
        [0x83, top @ 1..=0xff, high, low, rest @ ..] => {
            Some((u32::from_be_bytes([0, *top, *high, *low]), rest))
        }
        _ => None,
    }
}

/// Whether `bytes` is a non-negative INTEGER in its shortest form. The high bit of the first byte
/// is the sign. A leading zero is allowed only if the number is 0, or to keep the sign bit clear.
pub(super) fn is_unsigned(bytes: &[u8]) -> bool {
    matches!(bytes, [0] | [0, 0x80..=0xff, ..] | [1..0x80, ..])
}

/// Whether `bytes` is a valid BIT STRING. The first byte is the number of unused bits in the last
/// byte, and these bits must be zero.
pub(super) fn is_bit_string(bytes: &[u8]) -> bool {
    match bytes {
        [unused @ ..8, .., last] => last.trailing_zeros() >= u32::from(*unused),
        _ => bytes == [0],
    }
}

/// Whether `bytes` is a valid OID: numbers in base 128 without leading zeros. The high bit is set
/// in every digit but the last of each number.
pub(super) fn is_oid(bytes: &[u8]) -> bool {
    let mut numbers = bytes.split_inclusive(|digit| *digit < 0x80);
    matches!(bytes.last(), Some(..0x80)) && numbers.all(|it| !it.starts_with(&[0x80]))
}

pub(super) fn is_numeric_string(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' '))
}

pub(super) fn is_printable_string(bytes: &[u8]) -> bool {
    /// The standard does not allow `*` and `&`, but CAs have issued certificates with both.
    const PUNCTUATION: &[u8] = b" '()+,-./:=?*&";
    bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || PUNCTUATION.contains(byte))
}

/// Whether `bytes` is UCS-2, which has neither surrogates nor noncharacters.
pub(super) fn is_bmp_string(bytes: &[u8]) -> bool {
    let is_surrogate = |point: u16| matches!(point, 0xd800..=0xdfff);
    let is_noncharacter = |point: u16| matches!(point, 0xfdd0..=0xfdef | 0xfffe..);
    let (pairs, odd_byte) = bytes.as_chunks();
    let mut points = pairs.iter().copied().map(u16::from_be_bytes);
    odd_byte.is_empty() && !points.any(|point| is_surrogate(point) || is_noncharacter(point))
}

/// Whether `bytes` consists of one digit for each letter of `format`, and a time zone. x509-parser
/// checks that the date exists.
pub(super) fn is_time(bytes: &[u8], format: &str) -> bool {
    let are_digits = |it: &[u8]| it.iter().all(u8::is_ascii_digit);
    match bytes.split_at_checked(format.len()) {
        Some((time, b"Z")) => are_digits(time),
        Some((time, [b'+' | b'-', zone @ ..])) => {
            are_digits(time) && zone.len() == 4 && are_digits(zone)
        }
        _ => false,
    }
}
