//! Decodes the pages of a bbolt file. An error says what is wrong, and the caller adds the file and
//! the page. `layout.rs` lists the fields.

use bytes::{Buf, Bytes};

use crate::store::etcd::layout::{
    ELEMENT_BUCKET, ELEMENT_LEN, KEY_LEN_MAX, MAGIC, META_SUMMED_LEN, PAGE_BRANCH, PAGE_HEADER_LEN,
    PAGE_LEAF, VERSION, meta_checksum,
};

/// The length of the used part of a meta page: the header, the fields, and their checksum.
pub(super) const META_LEN: usize = PAGE_HEADER_LEN + META_SUMMED_LEN + 8;
/// The possible page sizes. bbolt uses the memory page size of the machine that created the file.
pub(super) const PAGE_SIZES: [u64; 7] = [1024, 2048, 4096, 8192, 16_384, 32_768, 65_536];

#[derive(Debug, Clone, Copy)]
pub(super) struct Meta {
    pub page_size: u64,
    /// The page of the root bucket.
    pub root: u64,
    /// The number of pages that have been allocated.
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    pub(super) fn decode(page: &[u8; META_LEN]) -> Result<Self, &'static str> {
        let (_header, meta) = page.split_at(PAGE_HEADER_LEN);
        let (mut fields, mut checksum) = meta.split_at(META_SUMMED_LEN);
        // The checksum is computed first, because each `get` consumes a part of `fields`.
        let has_valid_checksum = meta_checksum(fields) == checksum.get_u64_le();
        match fields.get_u32_le() {
            MAGIC => {}
            magic if magic == MAGIC.swap_bytes() => return Err("a big-endian machine wrote it"),
            _ => return Err("it does not begin as a bbolt file does"),
        }
        if !has_valid_checksum {
            return Err("the checksum of its first page does not match");
        }
        let version = fields.get_u32_le();
        let page_size = u64::from(fields.get_u32_le());
        if version != VERSION || !PAGE_SIZES.contains(&page_size) {
            return Err("its version of bbolt or its page size is unknown");
        }
        let _flags = fields.get_u32_le();
        let root = fields.get_u64_le();
        let _sequence = fields.get_u64_le();
        let _freelist = fields.get_u64_le();
        let pages = fields.get_u64_le();
        let transaction = fields.get_u64_le();
        Ok(Self { page_size, root, pages, transaction })
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    pub id: u64,
    pub is_leaf: bool,
    pub count: usize,
    /// The number of further pages that belong to this one.
    pub overflow: u64,
}

impl Header {
    pub(super) fn decode(page: &[u8]) -> Result<Self, &'static str> {
        let mut fields = page.get(..PAGE_HEADER_LEN).ok_or("it is shorter than its header")?;
        let id = fields.get_u64_le();
        let flags = fields.get_u16_le();
        let count = fields.get_u16_le().into();
        let overflow = fields.get_u32_le().into();
        match flags {
            PAGE_LEAF => Ok(Self { id, is_leaf: true, count, overflow }),
            PAGE_BRANCH if count > 0 => Ok(Self { id, is_leaf: false, count, overflow }),
            _ => Err("it is neither a leaf nor a branch"),
        }
    }
}

#[derive(Debug)]
pub(super) enum Element {
    Child { key: Bytes, page: u64 },
    Row { key: Bytes, value: Bytes, is_bucket: bool },
}

/// The elements of a page, in their order.
pub(super) fn elements(
    page: &Bytes,
    header: Header,
) -> impl Iterator<Item = Result<Element, &'static str>> {
    // bbolt stores the keys and values directly after the elements, without gaps, so each key must
    // begin at `next_offset`. Pages have no checksums, so this check is what detects a wrong count
    // or length.
    let mut next_offset = PAGE_HEADER_LEN + header.count * ELEMENT_LEN;
    (0..header.count).map(move |index| decode_element(page, header, index, &mut next_offset))
}

/// Decodes the element `index`, and moves `next_offset` past its key and its value.
fn decode_element(
    page: &Bytes,
    header: Header,
    index: usize,
    next_offset: &mut usize,
) -> Result<Element, &'static str> {
    let start = PAGE_HEADER_LEN + index * ELEMENT_LEN;
    let fields = page.get(start..start + ELEMENT_LEN);
    let mut fields = fields.ok_or("it has more elements than fit into it")?;
    // Only the elements of a leaf begin with flags.
    let flags = if header.is_leaf { fields.get_u32_le() } else { 0 };
    let distance_to_key = fields.get_u32_le() as usize;
    let key_len = fields.get_u32_le() as usize;
    if start.checked_add(distance_to_key) != Some(*next_offset) {
        return Err("an element does not point at its key");
    }
    let has_unknown_flag = flags & !ELEMENT_BUCKET != 0;
    if !(1..=KEY_LEN_MAX).contains(&key_len) || has_unknown_flag {
        return Err("an element has an impossible key or flag");
    }
    let key = take_bytes(page, next_offset, key_len)?;
    if !header.is_leaf {
        return Ok(Element::Child { key, page: fields.get_u64_le() });
    }
    let value_len = fields.get_u32_le() as usize;
    let value = take_bytes(page, next_offset, value_len)?;
    Ok(Element::Row { key, value, is_bucket: flags == ELEMENT_BUCKET })
}

/// Returns the `len` bytes of `page` at `offset`, and moves `offset` past them.
fn take_bytes(page: &Bytes, offset: &mut usize, len: usize) -> Result<Bytes, &'static str> {
    let end = offset.checked_add(len).filter(|end| *end <= page.len());
    let end = end.ok_or("an element reaches beyond the page")?;
    let bytes = page.slice(*offset..end);
    *offset = end;
    Ok(bytes)
}
