//! Writes a file of bbolt, etcd's database, sequentially and in bounded memory.
//!
//! Each B+ tree is built bottom up: a leaf is written when it is full, and a branch after its last
//! child. Only the two meta pages at the start of the file refer to later pages. The caller
//! therefore builds the file in two passes. The first pass only counts pages, which gives the
//! [`Extent`] that the meta pages need. The second pass writes the bytes.

use bytes::BufMut;
use metastore_domain::Fault;

use super::supervisor::{ByteSink, WriteError};
use crate::store::etcd::layout::{
    BUCKET_HEADER_LEN, ELEMENT_LEN, KEY_LEN_MAX, MAGIC, META_SUMMED_LEN, PAGE_BRANCH,
    PAGE_FREELIST, PAGE_HEADER_LEN, PAGE_LEAF, PAGE_META, VERSION, meta_checksum,
};

const PAGE_BYTES: usize = 4096;
/// A leaf spans up to 8 pages: with single pages, values of 2 kB would waste a third of the file.
/// A longer row has a leaf of its own.
const LEAF_BYTES: usize = 8 * PAGE_BYTES;
/// The children of a full branch. With etcd's keys, such a branch fits into one page, and so does
/// the last branch of a level, which may have one more child.
const CHILDREN: usize = 100;
/// The fewest children of a branch. bbolt panics when it rebalances an only child.
const CHILDREN_MIN: usize = 2;
/// The page of the empty freelist, which follows the two meta pages. Without a freelist, bbolt
/// would read the whole tree when it opens the file.
const FREELIST_PAGE: u64 = 2;

/// A callback that writes the bytes of a value or of a page to the given sink.
pub(super) type Fill<'f> = &'f mut dyn FnMut(ByteSink<'_>) -> Result<(), WriteError>;

/// The [`Fill`] for a page that needs no further bytes.
#[expect(clippy::unnecessary_wraps, reason = "it has the signature of `Fill`")]
fn write_nothing(_sink: ByteSink<'_>) -> Result<(), WriteError> {
    Ok(())
}

/// The root page and the size of a file, as its meta pages record them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Extent {
    /// The page of the root bucket.
    pub root: u64,
    pub pages: u64,
}

impl Extent {
    pub(super) fn bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// The pages of a file, one after the other.
pub(super) struct Pages<'o> {
    /// The destination of the bytes. `None` in the first pass, which only counts pages.
    out: Option<ByteSink<'o>>,
    /// The number of the next page.
    next: u64,
}

impl<'o> Pages<'o> {
    /// Begins the first pass, which counts pages and writes nothing.
    pub(super) fn counted() -> Self {
        Self { out: None, next: FREELIST_PAGE + 1 }
    }

    /// Begins the second pass: writes the meta pages and the freelist of the file whose pages were
    /// counted as `extent`.
    pub(super) fn written(extent: Extent, out: ByteSink<'o>) -> Result<Self, WriteError> {
        let mut pages = Self { out: Some(out), next: 0 };
        // Both meta pages describe the same tree. bbolt uses the one with the higher transaction.
        for transaction in [2, 1] {
            let meta = encode_meta(extent, transaction);
            pages.append(PAGE_META, 0, meta.len(), &mut |sink| sink(&meta))?;
        }
        // The freelist has no elements and no bytes.
        pages.append(PAGE_FREELIST, 0, 0, &mut write_nothing)?;
        Ok(pages)
    }

    /// Whether this is the first pass.
    fn only_counts(&self) -> bool {
        self.out.is_none()
    }

    pub(super) fn extent(&self, root: u64) -> Extent {
        Extent { root, pages: self.next }
    }

    /// Appends a page of `count` elements with its overflow pages, and returns its number. `fill`
    /// must write exactly the `len` bytes that follow the header.
    fn append(
        &mut self,
        flags: u16,
        count: usize,
        len: usize,
        fill: Fill<'_>,
    ) -> Result<u64, WriteError> {
        let id = self.next;
        let pages = (PAGE_HEADER_LEN + len).div_ceil(PAGE_BYTES);
        self.next += pages as u64;
        let Some(out) = &mut self.out else { return Ok(id) };
        out(&id.to_le_bytes())?;
        out([flags, count as u16].map(u16::to_le_bytes).as_flattened())?;
        let overflow_pages = pages as u32 - 1;
        out(&overflow_pages.to_le_bytes())?;
        let mut filled = 0;
        fill(&mut |bytes| {
            filled += bytes.len();
            out(bytes)
        })?;
        if filled != len {
            return Err(rows_changed_error());
        }
        let padding = pages * PAGE_BYTES - PAGE_HEADER_LEN - len;
        out([0; PAGE_BYTES].get(..padding).unwrap_or_default())?;
        Ok(id)
    }
}

/// Encodes the fields of a meta page, followed by their checksum.
fn encode_meta(extent: Extent, transaction: u64) -> Vec<u8> {
    let file_flags = 0;
    let root_bucket_sequence = 0;
    let mut meta = Vec::with_capacity(META_SUMMED_LEN + size_of::<u64>());
    for number in [MAGIC, VERSION, PAGE_BYTES as u32, file_flags] {
        meta.put_u32_le(number);
    }
    for number in [extent.root, root_bucket_sequence, FREELIST_PAGE, extent.pages, transaction] {
        meta.put_u64_le(number);
    }
    meta.put_u64_le(meta_checksum(&meta));
    meta
}

/// Builds the error for a second pass whose bytes do not match the lengths of the first pass.
pub(super) fn rows_changed_error() -> WriteError {
    Fault::system("the rows have changed while the snapshot was written; please report this bug")
        .into()
}

/// The value of a row that is a bucket.
pub(super) fn bucket_value(root: u64) -> [u8; BUCKET_HEADER_LEN] {
    // The high half is the bucket's sequence, which etcd does not use.
    u128::from(root).to_le_bytes()
}

/// A page below a branch.
#[derive(Default)]
struct Child {
    first_key: Vec<u8>,
    page: u64,
}

/// The lengths of a row's parts.
struct RowLengths {
    key: usize,
    value: usize,
}

/// Builds the B+ tree of one bucket. Its keys must be added in ascending order.
pub(super) struct Tree<'t, 'o> {
    pages: &'t mut Pages<'o>,
    /// The flags of each element of a leaf.
    flags: u32,
    /// The lengths of the rows in the open leaf, which is the leaf that is being filled.
    lengths: Vec<RowLengths>,
    /// The keys and values of the open leaf.
    rows: Vec<u8>,
    /// The size of the open leaf without its page header.
    leaf_len: usize,
    /// The first key of the open leaf.
    first_key: Vec<u8>,
    /// For each height, the pages that have no parent yet. Leaves come first.
    levels: Vec<Vec<Child>>,
}

impl<'t, 'o> Tree<'t, 'o> {
    pub(super) fn new(pages: &'t mut Pages<'o>, flags: u32) -> Self {
        Self {
            pages,
            flags,
            lengths: Vec::new(),
            rows: Vec::new(),
            leaf_len: 0,
            first_key: Vec::new(),
            levels: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), WriteError> {
        self.add_with(key, value.len(), &mut |sink| sink(value))
    }

    /// Adds a row whose value has `len` bytes, which `fill` supplies. The first pass needs only the
    /// length, and does not call `fill`. The second pass buffers the value until its leaf is full,
    /// unless the row is longer than a leaf.
    pub(super) fn add_with(
        &mut self,
        key: &[u8],
        len: usize,
        fill: Fill<'_>,
    ) -> Result<(), WriteError> {
        // Only the names of users and roles can be this long. The keys of clients are stored in
        // values, under their revision.
        if key.len() > KEY_LEN_MAX {
            return Err(WriteError::from(Fault::unusable(format!(
                "a user or role has a name of {} bytes, and etcd's files allow {KEY_LEN_MAX}; \
                 delete it",
                key.len()
            ))));
        }
        let row_len = ELEMENT_LEN + key.len() + len;
        let room = LEAF_BYTES - PAGE_HEADER_LEN;
        if self.leaf_len > 0 && self.leaf_len + row_len > room {
            self.close_leaf(&mut write_nothing)?;
        }
        if self.leaf_len == 0 {
            self.first_key = key.to_vec();
        }
        self.lengths.push(RowLengths { key: key.len(), value: len });
        self.rows.extend_from_slice(key);
        self.leaf_len += row_len;
        // An oversized row is alone in its leaf, and its value is written without being buffered.
        if row_len > room {
            return self.close_leaf(fill);
        }
        if self.pages.only_counts() {
            return Ok(());
        }
        fill(&mut |bytes| {
            self.rows.extend_from_slice(bytes);
            Ok(())
        })
    }

    /// Writes the pages that are still open, and returns the root page.
    pub(super) fn finish(mut self) -> Result<u64, WriteError> {
        // An empty bucket still needs one leaf as its root.
        if self.leaf_len > 0 || self.levels.is_empty() {
            self.close_leaf(&mut write_nothing)?;
        }
        let mut height = 0;
        loop {
            let children = self.levels.get_mut(height).map(std::mem::take).unwrap_or_default();
            // `add_child` leaves at least `CHILDREN_MIN` pages in each level but the highest, so a
            // single page is the root.
            if let [root] = children.as_slice() {
                return Ok(root.page);
            }
            height += 1;
            self.write_branch(height, children)?;
        }
    }

    /// Writes the open leaf. `rest` writes the bytes of its last value that are not in `rows`.
    fn close_leaf(&mut self, rest: Fill<'_>) -> Result<(), WriteError> {
        let count = self.lengths.len();
        let page = self.pages.append(PAGE_LEAF, count, self.leaf_len, &mut |sink| {
            // bbolt stores the offset of each key relative to the key's own element. The next
            // element is `ELEMENT_LEN` bytes later, and its key follows this key and its value.
            let mut distance = count * ELEMENT_LEN;
            for &RowLengths { key, value } in &self.lengths {
                let element = [self.flags, distance as u32, key as u32, value as u32];
                sink(element.map(u32::to_le_bytes).as_flattened())?;
                distance = distance + key + value - ELEMENT_LEN;
            }
            sink(&self.rows)?;
            rest(sink)
        })?;
        self.lengths.clear();
        self.rows.clear();
        self.leaf_len = 0;
        let first_key = std::mem::take(&mut self.first_key);
        self.add_child(0, Child { first_key, page })
    }

    /// Adds a page to the level `height`. Writes a branch for the first [`CHILDREN`] pages of the
    /// level as soon as [`CHILDREN_MIN`] pages would remain for the next branch.
    fn add_child(&mut self, height: usize, child: Child) -> Result<(), WriteError> {
        let Some(level) = self.levels.get_mut(height) else {
            self.levels.push(vec![child]);
            return Ok(());
        };
        level.push(child);
        if level.len() < CHILDREN + CHILDREN_MIN {
            return Ok(());
        }
        let children = level.drain(..CHILDREN).collect();
        self.write_branch(height + 1, children)
    }

    /// Writes a branch above `children`, and adds it to the level `height`.
    fn write_branch(&mut self, height: usize, children: Vec<Child>) -> Result<(), WriteError> {
        let len = children.iter().map(|child| ELEMENT_LEN + child.first_key.len()).sum();
        let page = self.pages.append(PAGE_BRANCH, children.len(), len, &mut |sink| {
            // As in a leaf, the offset of each key is relative to the key's own element.
            let mut distance = children.len() * ELEMENT_LEN;
            for Child { first_key: key, page } in &children {
                sink([distance as u32, key.len() as u32].map(u32::to_le_bytes).as_flattened())?;
                sink(&page.to_le_bytes())?;
                distance = distance + key.len() - ELEMENT_LEN;
            }
            children.iter().try_for_each(|child| sink(&child.first_key))
        })?;
        let Child { first_key, .. } = children.into_iter().next().unwrap_or_default();
        self.add_child(height, Child { first_key, page })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;

    use super::*;

    /// A tree with one leaf for each row.
    fn build(pages: &mut Pages<'_>, rows: u32) -> Extent {
        let mut tree = Tree::new(pages, 0);
        for number in 0..rows {
            tree.add(&number.to_be_bytes(), b"").unwrap();
            tree.close_leaf(&mut write_nothing).unwrap();
        }
        let root = tree.finish().unwrap();
        pages.extent(root)
    }

    /// Appends the depth of each leaf below `page`. Returns the number of pages.
    fn walk(file: &[u8], page: u64, depth: usize, leaves: &mut Vec<usize>) -> u64 {
        let mut bytes = &file[page as usize * PAGE_BYTES..];
        assert_eq!(bytes.get_u64_le(), page);
        let flags = bytes.get_u16_le();
        let count = bytes.get_u16_le();
        let _overflow = bytes.get_u32_le();
        if flags == PAGE_LEAF {
            leaves.push(depth);
            return 1;
        }
        assert!(usize::from(count) >= CHILDREN_MIN, "page {page} has {count} children");
        let children = (0..count).map(|_| {
            let _key_offset_and_len = bytes.get_u64_le();
            bytes.get_u64_le()
        });
        1 + children.map(|child| walk(file, child, depth + 1, leaves)).sum::<u64>()
    }

    #[test]
    fn no_branch_has_one_child_and_all_leaves_have_one_depth() {
        for rows in [0, 1, 2, 100, 101, 102, 103, 201, 202, 10_101, 10_102, 10_202] {
            let extent = build(&mut Pages::counted(), rows);
            let mut file = Vec::new();
            let mut sink = |bytes: &[u8]| {
                file.extend_from_slice(bytes);
                Ok(())
            };
            assert_eq!(build(&mut Pages::written(extent, &mut sink).unwrap(), rows), extent);
            assert_eq!(file.len() as u64, extent.bytes());
            let mut leaves = Vec::new();
            assert_eq!(FREELIST_PAGE + 1 + walk(&file, extent.root, 0, &mut leaves), extent.pages);
            assert_eq!(leaves, vec![leaves[0]; rows.max(1) as usize], "{rows} rows");
        }
    }
}
