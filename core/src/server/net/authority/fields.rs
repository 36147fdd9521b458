//! Decodes a client's header blocks (HPACK, RFC 7541), and encodes them again without any
//! `:authority` that the crate h2 would refuse.
//!
//! The HPACK library receives one field at a time, after the Huffman code was decoded here. If the
//! library received a whole block, it could not be stopped at a size limit, would not report which
//! fields are sensitive, and would rebuild its Huffman table for each string.

use std::borrow::Cow;
use std::cell::RefCell;

use bytes::Buf;
use http::uri::Authority;
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer_into;
use loona_hpack::huffman::HuffmanDecoder;

const AUTHORITY: &[u8] = b":authority";
/// HTTP/2's default size of the dynamic table. Core announces no other.
const TABLE_BYTES_MAX: usize = 4096;
/// What HTTP/2 adds for each field to the size of a header list.
const FIELD_OVERHEAD: usize = 32;
/// The first byte of a literal field that does not enter the table.
const NOT_INDEXED: u8 = 0x00;
/// The first byte of a sensitive literal field, which must never enter a table.
const NEVER_INDEXED: u8 = 0x10;
const HUFFMAN_FLAG: u8 = 0x80;

thread_local! {
    static HUFFMAN: RefCell<HuffmanDecoder> = RefCell::new(HuffmanDecoder::new());
}

/// The dynamic table of a client's encoder.
pub(super) struct Table(Decoder<'static>);

struct Field {
    name: Vec<u8>,
    value: Vec<u8>,
    is_sensitive: bool,
}

impl Field {
    fn is_bad_authority(&self) -> bool {
        self.name == AUTHORITY && Authority::try_from(self.value.as_slice()).is_err()
    }
}

/// Whether the first block of a connection has an authority that h2 refuses. Only the fields up to
/// the authority are decoded.
pub(super) fn has_bad_authority(mut block: &[u8]) -> bool {
    /// A request has at most these: method, scheme, authority, path and protocol.
    const PSEUDO_FIELDS_MAX: usize = 5;
    let mut table = Table::new();
    if table.apply_size_updates(&mut block).is_none() {
        return false;
    }
    std::iter::from_fn(|| table.take_field(&mut block))
        .take(PSEUDO_FIELDS_MAX)
        .find(|field| field.name == AUTHORITY)
        .is_some_and(|field| field.is_bad_authority())
}

impl Table {
    pub(super) fn new() -> Self {
        Self(Decoder::new())
    }

    /// Appends the fields of `block` to `output`, except for a bad authority. They are written as
    /// literals, so h2's own table stays empty. Returns `None` if the block is malformed, or if its
    /// decoded fields exceed `list_max` bytes.
    pub(super) fn rewrite(
        &mut self,
        mut block: &[u8],
        list_max: usize,
        output: &mut Vec<u8>,
    ) -> Option<()> {
        self.apply_size_updates(&mut block)?;
        let mut room = list_max;
        while !block.is_empty() {
            let field = self.take_field(&mut block)?;
            room = room.checked_sub(field.name.len() + field.value.len() + FIELD_OVERHEAD)?;
            if !field.is_bad_authority() {
                output.push(if field.is_sensitive { NEVER_INDEXED } else { NOT_INDEXED });
                put_string(&field.name, output)?;
                put_string(&field.value, output)?;
            }
        }
        Some(())
    }

    /// Applies the size updates with which a block may begin.
    fn apply_size_updates(&mut self, block: &mut &[u8]) -> Option<()> {
        // A size update begins with the bits 001, and the other 5 bits begin the size.
        while let Some(0x20..0x40) = block.first() {
            let size = take_integer(block, 5).filter(|size| *size <= TABLE_BYTES_MAX)?;
            self.0.set_max_table_size(size);
        }
        Some(())
    }

    /// Removes the next field from `block` and decodes it, which may update the table. Returns
    /// `None` at the end of the block, or if the field is malformed.
    fn take_field(&mut self, block: &mut &[u8]) -> Option<Field> {
        // The high bits of the first byte give the kind of the field (RFC 7541, section 6). The
        // remaining `prefix_bits` begin the index into the table.
        let first = *block.first()?;
        let prefix_bits = match first {
            // An indexed field: the table contains its name and its value.
            0x80..=0xff => 7,
            // A literal that enters the table.
            0x40..=0x7f => 6,
            // A size update, which is not allowed after a field.
            0x20..=0x3f => return None,
            // A literal that does not enter the table.
            0x00..=0x1f => 4,
        };
        let index = take_integer(block, prefix_bits)?;
        // The field is encoded again without Huffman code, for the library.
        let mut plain = Vec::new();
        // The encoder takes the bits above the prefix from `first`.
        encode_integer_into(index, prefix_bits, first, &mut plain).ok()?;
        let is_literal = first < 0x80;
        if is_literal {
            // The index 0 means that the name is a literal too.
            if index == 0 {
                put_string(&take_string(block)?, &mut plain)?;
            }
            put_string(&take_string(block)?, &mut plain)?;
        }
        let (name, value) = self.0.decode(&plain).ok()?.pop()?;
        Some(Field { name, value, is_sensitive: first & 0xf0 == NEVER_INDEXED })
    }
}

/// Removes an integer from `block` (RFC 7541, section 5.1). Like h2, this accepts at most four
/// bytes after the prefix.
fn take_integer(block: &mut &[u8], prefix_bits: u8) -> Option<usize> {
    let mask = (1 << prefix_bits) - 1;
    let mut value = usize::from(block.try_get_u8().ok()?) & mask;
    if value < mask {
        return Some(value);
    }
    // Each further byte adds 7 bits. Its highest bit is set if another byte follows.
    for shift in [0, 7, 14, 21] {
        let byte = block.try_get_u8().ok()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Removes a string from `block` (RFC 7541, section 5.2). Its first bit is the Huffman flag, and
/// the other 7 bits of that byte begin its length.
fn take_string<'b>(block: &mut &'b [u8]) -> Option<Cow<'b, [u8]>> {
    let is_huffman = block.first()? & HUFFMAN_FLAG != 0;
    let length = take_integer(block, 7)?;
    let bytes = block.split_off(..length)?;
    if is_huffman {
        HUFFMAN.with_borrow_mut(|huffman| huffman.decode(bytes)).ok().map(Cow::Owned)
    } else {
        Some(Cow::Borrowed(bytes))
    }
}

/// Appends a string without Huffman code.
fn put_string(bytes: &[u8], output: &mut Vec<u8>) -> Option<()> {
    encode_integer_into(bytes.len(), 7, 0, output).ok()?;
    output.extend_from_slice(bytes);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(table: &mut Table, block: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::new();
        table.rewrite(block, 1000, &mut output).map(|()| output)
    }

    #[test]
    fn only_an_authority_that_is_no_host_and_port_is_bad() {
        let block =
            |text: &str| [b"\x20\x83\x01", &[text.len() as u8][..], text.as_bytes()].concat();
        for text in ["a:1,b:2", "#initially=[http://a:1]", "/run/e.sock", "run%2Fe", "::1", "", "é"]
        {
            assert!(has_bad_authority(&block(text)), "{text}");
        }
        for text in ["a", "a:2379", "[::1]:2379", "127.0.0.1:2379"] {
            assert!(!has_bad_authority(&block(text)), "{text}");
        }
        assert!(!has_bad_authority(b"\x83\x86\x84"), "it has none");
    }

    #[test]
    fn the_table_lasts_from_block_to_block_until_a_size_update_empties_it() {
        let mut table = Table::new();
        let literal = b"\x00\x01k\x01v".to_vec();
        assert_eq!(rewritten(&mut table, b"\x41\x01/\x40\x01k\x01v"), Some(literal.clone()));
        assert_eq!(rewritten(&mut table, b"\xbf\xbe"), Some(literal));
        // The name comes from the table, and this value is good.
        assert_eq!(rewritten(&mut table, b"\x0f\x30\x01a").unwrap(), b"\x00\x0a:authority\x01a");
        assert_eq!(rewritten(&mut table, b"\x20\x3f\xe1\x1f"), Some(Vec::new()));
        assert_eq!(rewritten(&mut table, b"\xbe"), None);
    }

    #[test]
    fn a_sensitive_field_stays_sensitive_and_huffman_code_is_decoded() {
        // 00011 is the code of "a", and ones fill the byte.
        let output = rewritten(&mut Table::new(), b"\x10\x05token\x81\x1f");
        assert_eq!(output.unwrap(), b"\x10\x05token\x01a");
    }

    #[test]
    fn malformed_blocks_are_refused() {
        for (what, block) in [
            ("index 0", &b"\x80"[..]),
            ("an index beyond the table", b"\xff\x7f"),
            ("an endless integer", b"\xff\xff\xff\xff\xff\xff\x01"),
            ("a string beyond the block", b"\x01\x05a"),
            ("no value", b"\x01"),
            ("Huffman's end of string", b"\x01\x84\xff\xff\xff\xff"),
            ("a table of 4097 bytes", b"\x3f\xe2\x1f\x83"),
            ("a size update after a field", b"\x83\x20\x83"),
        ] {
            assert_eq!(rewritten(&mut Table::new(), block), None, "{what}");
        }
    }

    #[test]
    fn a_block_that_repeats_an_entry_of_the_table_stops_at_the_limit() {
        let block = [&b"\x40\x01k\x64"[..], &[b'v'; 100], &[0xbe; 100_000]].concat();
        let mut output = Vec::new();
        assert_eq!(Table::new().rewrite(&block, 1000, &mut output), None);
        assert!(output.len() <= 1000, "{}", output.len());
    }
}
