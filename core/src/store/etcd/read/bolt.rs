//! Walks the trees of a bbolt file, and checks each number before it is used.
//!
//! A walk keeps one page in memory for each level of the tree. It reads at most as many pages as
//! the file contains, so a file whose pages form a loop takes no longer than an intact file of the
//! same size.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::{Buf, Bytes};
use metastore_domain::Fault;

use super::packed;
use super::page::{Element, Header, META_LEN, Meta, PAGE_SIZES, elements};
use crate::store::etcd::layout::BUCKET_HEADER_LEN;

/// A deeper tree counts as damaged. etcd's branches have about a hundred children, so real trees
/// are far shallower.
const DEPTH_MAX: usize = 24;
/// A larger leaf counts as damaged. bbolt does not split a leaf of up to four rows, and etcd
/// advises against requests above 10 MiB.
const LEAF_BYTES_MAX: u64 = 128 << 20;
const BRANCH_BYTES_MAX: u64 = 1 << 20;
/// A file begins with two *meta* pages, each of which locates the root of the tree. This is the
/// first page after them.
const FIRST_PAGE: u64 = 2;

/// The bytes of a file.
pub trait Input: Sync {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl Input for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

impl Input for Vec<u8> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let bytes = usize::try_from(offset).ok().and_then(|at| self.get(at..)?.get(..buffer.len()));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// An open bbolt file.
pub struct Bolt<'i> {
    input: &'i dyn Input,
    name: String,
    meta: Meta,
}

/// A row of a bucket. `key` and `value` are slices of their page, and keep all of its `page_bytes`
/// in memory.
#[derive(Debug)]
pub(super) struct Row {
    pub page: u64,
    pub page_bytes: usize,
    pub key: Bytes,
    pub value: Bytes,
    is_bucket: bool,
}

type Visit<'v> = &'v mut dyn FnMut(Row) -> Result<(), Fault>;

impl<'i> Bolt<'i> {
    /// Reads the metas. `name` stands for the file in errors, and `len` is its size in bytes.
    pub fn open(input: &'i dyn Input, len: u64, name: &str) -> Result<Self, Fault> {
        let meta = match newest_meta(input, len, name)? {
            MetaPage::Valid(meta) => meta,
            MetaPage::Invalid(why) => return Err(no_meta_fault(input, len, name, why)),
        };
        let bolt = Self { input, name: name.to_owned(), meta };
        if bolt.bytes() > len {
            let needed = bolt.bytes();
            return Err(bolt.damaged(format!(
                "it is cut short at byte {len}, and its pages have {needed} bytes"
            )));
        }
        Ok(bolt)
    }

    /// The total size of all pages, including the free pages.
    pub fn bytes(&self) -> u64 {
        self.meta.pages.saturating_mul(self.meta.page_size)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Builds the fault for damage in this file.
    pub(super) fn damaged(&self, what: impl Display) -> Fault {
        let name = &self.name;
        Fault::corrupt(format!("{name}: {what}; use another copy, or save a new snapshot"))
    }

    pub(super) fn damaged_at(&self, page: u64, what: impl Display) -> Fault {
        let byte = page.saturating_mul(self.meta.page_size);
        self.damaged(format!("page {page}, at byte {byte}: {what}"))
    }

    /// Visits the rows of a bucket in the order of their keys. etcd creates all its buckets at its
    /// first start, so a missing one is an error.
    pub(super) fn rows(&self, bucket: &[u8], visit: Visit<'_>) -> Result<(), Fault> {
        let mut found = None;
        self.buckets(&mut |row| {
            if row.key == bucket {
                found = Some(row);
            }
            Ok(())
        })?;
        let Some(found) = found else {
            let why = format!("it has no bucket {}", String::from_utf8_lossy(bucket));
            return Err(not_etcd(&self.name, &why));
        };
        self.rows_of(found, visit)
    }

    /// Visits the buckets in the order of their names.
    pub(super) fn buckets(&self, visit: Visit<'_>) -> Result<(), Fault> {
        let mut visit_bucket = |row: Row| if row.is_bucket { visit(row) } else { Ok(()) };
        // The root has no parent, so errors name the first meta page instead.
        let first_meta_page = 0;
        self.walk(&mut visit_bucket).visit_page(first_meta_page, self.meta.root)
    }

    /// Visits the rows of one of the [`Self::buckets`].
    pub(super) fn rows_of(&self, bucket: Row, visit: Visit<'_>) -> Result<(), Fault> {
        let Row { page, mut value, .. } = bucket;
        if value.len() < BUCKET_HEADER_LEN {
            return Err(self.damaged_at(page, "a bucket is shorter than its header"));
        }
        let root = value.get_u64_le();
        let _sequence = value.get_u64_le();
        let mut visit_plain_row = |row: Row| {
            if row.is_bucket {
                return Err(self.damaged_at(row.page, "a row of etcd is marked as a bucket"));
            }
            visit(row)
        };
        if root != 0 {
            return self.walk(&mut visit_plain_row).visit_page(page, root);
        }
        // A root of 0 marks a small bucket, which is inline: its only leaf follows its header.
        match Header::decode(&value) {
            Ok(header) if header.is_leaf => {
                self.walk(&mut visit_plain_row).visit_elements(page, &value, header)
            }
            _ => Err(self.damaged_at(page, "a small bucket has no leaf")),
        }
    }

    fn walk<'w>(&'w self, visit: Visit<'w>) -> Walk<'w> {
        Walk {
            bolt: self,
            visit,
            path: Vec::new(),
            pages_left: self.meta.pages,
            last_row_key: Bytes::new(),
            highest_branch_key: Bytes::new(),
        }
    }

    /// Reads the page `id` together with its overflow pages. The caller has checked that `id` is
    /// inside the file.
    fn read_page(&self, id: u64) -> Result<(Bytes, Header), Fault> {
        let Meta { page_size, pages, .. } = self.meta;
        let read = |buffer: &mut [u8], offset| {
            self.input
                .read_at(buffer, offset)
                .map_err(|error| unreadable(&self.name, offset, &error))
        };
        let mut page = vec![0; page_size as usize];
        read(&mut page, id * page_size)?;
        let header = Header::decode(&page).map_err(|why| self.damaged_at(id, why))?;
        if header.id != id {
            return Err(self.damaged_at(id, format!("it has the number {}", header.id)));
        }
        let bytes = (header.overflow + 1) * page_size;
        let bytes_max = if header.is_leaf { LEAF_BYTES_MAX } else { BRANCH_BYTES_MAX };
        if header.overflow >= pages - id || bytes > bytes_max {
            return Err(self.damaged_at(id, format!("its length of {bytes} bytes is impossible")));
        }
        if header.overflow > 0 {
            page.resize(bytes as usize, 0);
            let (_first_page, overflow) = page.split_at_mut(page_size as usize);
            read(overflow, (id + 1) * page_size)?;
        }
        Ok((page.into(), header))
    }
}

/// What was found at the offset of a meta page.
#[derive(Clone, Copy)]
enum MetaPage {
    Valid(Meta),
    /// The text says why the bytes are not a meta page.
    Invalid(&'static str),
}

/// Returns the newer of the two meta pages or, as bbolt does, the older one if a crash has torn the
/// newer. If neither is valid, it returns the defect of the first page.
fn newest_meta(input: &dyn Input, len: u64, name: &str) -> Result<MetaPage, Fault> {
    let mut newest = read_meta(input, len, name, 0)?;
    // The second meta is at the offset of one page size. If the first meta is torn, the page size
    // is unknown, so every possible size is tried.
    for size in PAGE_SIZES {
        if matches!(newest, MetaPage::Valid(first) if first.page_size != size) {
            continue;
        }
        let MetaPage::Valid(second) = read_meta(input, len, name, size)? else { continue };
        let is_newer = match newest {
            MetaPage::Valid(first) => first.transaction < second.transaction,
            MetaPage::Invalid(_) => true,
        };
        if second.page_size == size && is_newer {
            newest = MetaPage::Valid(second);
        }
    }
    Ok(newest)
}

fn read_meta(input: &dyn Input, len: u64, name: &str, offset: u64) -> Result<MetaPage, Fault> {
    if offset + META_LEN as u64 > len {
        return Ok(MetaPage::Invalid("it is too short"));
    }
    let mut page = [0; META_LEN];
    input.read_at(&mut page, offset).map_err(|error| unreadable(name, offset, &error))?;
    Ok(Meta::decode(&page).map_or_else(MetaPage::Invalid, MetaPage::Valid))
}

/// Builds the fault for a file without a valid meta page. The file may be an archive or encrypted,
/// which needs other advice.
fn no_meta_fault(input: &dyn Input, len: u64, name: &str, why: &str) -> Fault {
    let mut head = vec![0; len.min(packed::HEAD_BYTES) as usize];
    if input.read_at(&mut head, 0).is_ok()
        && let Some(advice) = packed::advice(&head)
    {
        return Fault::corrupt(format!("{name}: {advice}"));
    }
    not_etcd(name, why)
}

/// One pass through a tree.
struct Walk<'w> {
    bolt: &'w Bolt<'w>,
    visit: Visit<'w>,
    /// The pages from the root to the present one.
    path: Vec<u64>,
    /// How many more pages the walk may read. If it runs out, some page was reached twice.
    pages_left: u64,
    /// The key of the row that was visited last.
    last_row_key: Bytes,
    /// The highest branch key so far. No later row may have a lower key.
    highest_branch_key: Bytes,
}

impl Walk<'_> {
    /// Visits all rows below the page `id`. `parent` is the page that points to it, and is used
    /// only in errors.
    fn visit_page(&mut self, parent: u64, id: u64) -> Result<(), Fault> {
        let bolt = self.bolt;
        let pages = bolt.meta.pages;
        if !(FIRST_PAGE..pages).contains(&id) {
            let what = format!("it points to page {id}, and the file has {pages} pages");
            return Err(bolt.damaged_at(parent, what));
        }
        if self.path.contains(&id) || self.path.len() == DEPTH_MAX {
            return Err(bolt.damaged_at(parent, format!("its pointer to page {id} makes a loop")));
        }
        let (page, header) = bolt.read_page(id)?;
        let left = self.pages_left.checked_sub(header.overflow + 1);
        self.pages_left =
            left.ok_or_else(|| bolt.damaged_at(id, "it is reached more than once"))?;
        if header.count == 0 && !self.path.is_empty() {
            return Err(bolt.damaged_at(id, "it is an empty leaf below a branch"));
        }
        self.path.push(id);
        self.visit_elements(id, &page, header)?;
        self.path.pop();
        Ok(())
    }

    /// Visits the rows of a leaf or the children of a branch, and checks that their keys ascend.
    fn visit_elements(&mut self, id: u64, page: &Bytes, header: Header) -> Result<(), Fault> {
        for element in elements(page, header) {
            match element.map_err(|why| self.bolt.damaged_at(id, why))? {
                Element::Child { key, page: child } if key > self.last_row_key => {
                    if key > self.highest_branch_key {
                        self.highest_branch_key = key;
                    }
                    self.visit_page(id, child)?;
                }
                Element::Row { key, value, is_bucket }
                    if key > self.last_row_key && key >= self.highest_branch_key =>
                {
                    self.last_row_key = key.clone();
                    (self.visit)(Row { page: id, page_bytes: page.len(), key, value, is_bucket })?;
                }
                _ => return Err(self.bolt.damaged_at(id, "its keys are out of order")),
            }
        }
        Ok(())
    }
}

fn not_etcd(name: &str, why: &str) -> Fault {
    Fault::corrupt(format!(
        "{name} is not a snapshot of etcd or metastore: {why}; save one with `etcdctl snapshot save`"
    ))
}

pub(super) fn unreadable(name: &str, offset: u64, error: &io::Error) -> Fault {
    Fault::disk(format!("{name}: cannot read at byte {offset}: {error}; check the disk"))
}
