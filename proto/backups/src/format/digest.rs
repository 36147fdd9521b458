//! SHA-256 and hexadecimal text. `aws_lc_rs` uses the processor's SHA instructions.

use aws_lc_rs::digest::{Context, SHA256};

pub(crate) const HASH_BYTES: usize = 32;

pub(crate) fn sha256(parts: &[&[u8]]) -> [u8; HASH_BYTES] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    let mut hash = [0; HASH_BYTES];
    hash.copy_from_slice(context.finish().as_ref());
    hash
}

/// Returns the first eight bytes of the hash. A result of 0 is replaced with 1, because 0 means
/// "none" in the names of objects.
pub(crate) fn short_hash(parts: &[&[u8]]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = sha256(parts);
    u64::from_be_bytes([a, b, c, d, e, f, g, h]).max(1)
}

pub fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Whether `text` is a whole hash as [`hex`] writes it.
pub(crate) fn is_hash(text: &str) -> bool {
    text.len() == 2 * HASH_BYTES && text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
}
