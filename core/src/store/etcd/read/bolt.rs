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
/// The pages before this one are the two metas.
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
        // The outer error is a failed read. The inner error says why the bytes are not a valid meta
        // page.
        let meta_at = |offset: u64| -> Result<Result<Meta, &str>, Fault> {
            let mut page = [0; META_LEN];
            if offset + META_LEN as u64 > len {
                return Ok(Err("it is too short"));
            }
            input.read_at(&mut page, offset).map_err(|error| unreadable(name, offset, &error))?;
            Ok(Meta::decode(&page))
        };
        // As in bbolt, the newer of the two meta pages is used, or the older one if a crash has
        // torn the newer.
        let mut newest = meta_at(0)?;
        // The second meta is at the offset of one page size. If the first meta is torn, the page
        // size is unknown, so every possible size is tried.
        for size in PAGE_SIZES {
            if newest.is_ok_and(|meta| meta.page_size != size) {
                continue;
            }
            let Ok(second) = meta_at(size)? else { continue };
            let is_newer = match newest {
                Ok(first) => first.transaction < second.transaction,
                Err(_torn) => true,
            };
            if second.page_size == size && is_newer {
                newest = Ok(second);
            }
        }

        let meta = newest.map_err(|why| {
            // Without a valid meta, the file may be an archive or encrypted, which needs other
            // advice.
            let mut head = vec![0; len.min(packed::HEAD_BYTES) as usize];
            match input.read_at(&mut head, 0).ok().and_then(|()| packed::advice(&head)) {
                Some(advice) => Fault::corrupt(format!("{name}: {advice}")),
                None => not_etcd(name, why),
            }
        })?;
        let bolt = Self { input, name: name.to_owned(), meta };
        if bolt.bytes() > len {
            let pages = bolt.bytes();
            return Err(bolt.damaged(format!(
                "it is cut short at byte {len}, and its pages have {pages} bytes"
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
        let mut bucket = |row: Row| if row.is_bucket { visit(row) } else { Ok(()) };
        self.walk(&mut bucket).visit_page(0, self.meta.root)
    }

    /// Visits the rows of one of the [`Self::buckets`].
    pub(super) fn rows_of(&self, bucket: Row, visit: Visit<'_>) -> Result<(), Fault> {
        let Row { page, mut value, .. } = bucket;
        if value.len() < BUCKET_HEADER_LEN {
            return Err(self.damaged_at(page, "a bucket is shorter than its header"));
        }
        let root = value.get_u64_le();
        let _sequence = value.get_u64_le();
        let mut plain = |row: Row| {
            if row.is_bucket {
                return Err(self.damaged_at(row.page, "a row of etcd is marked as a bucket"));
            }
            visit(row)
        };
        if root != 0 {
            return self.walk(&mut plain).visit_page(page, root);
        }
        // A root of 0 marks an inline bucket, whose only leaf follows the bucket's header.
        match Header::decode(&value) {
            Ok(header) if header.is_leaf => {
                self.walk(&mut plain).visit_elements(page, &value, header)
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
            last: Bytes::new(),
            floor: Bytes::new(),
        }
    }

    /// Reads the page `id` together with its overflow pages. The caller has checked that `id` is
    /// inside the file.
    fn read(&self, id: u64) -> Result<(Bytes, Header), Fault> {
        let Meta { page_size, pages, .. } = self.meta;
        let read = |buffer: &mut [u8], offset| {
            let read = self.input.read_at(buffer, offset);
            read.map_err(|error| unreadable(&self.name, offset, &error))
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

/// One pass through a tree.
struct Walk<'w> {
    bolt: &'w Bolt<'w>,
    visit: Visit<'w>,
    /// The pages from the root to the present one.
    path: Vec<u64>,
    /// How many more pages the walk may read. If it runs out, some page was reached twice.
    pages_left: u64,
    /// The key of the row that was visited last.
    last: Bytes,
    /// The highest branch key so far. No later row may have a lower key.
    floor: Bytes,
}

impl Walk<'_> {
    /// Visits all rows below the page `id`. `parent` is the page that points to it, and is used
    /// only in errors.
    fn visit_page(&mut self, parent: u64, id: u64) -> Result<(), Fault> {
        let bolt = self.bolt;
        let pages = self.bolt.meta.pages;
        if !(FIRST_PAGE..pages).contains(&id) {
            let what = format!("it points to page {id}, and the file has {pages} pages");
            return Err(bolt.damaged_at(parent, what));
        }
        if self.path.contains(&id) || self.path.len() == DEPTH_MAX {
            return Err(bolt.damaged_at(parent, format!("its pointer to page {id} makes a loop")));
        }
        let (page, header) = bolt.read(id)?;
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
                Element::Child { key, page } if key > self.last => {
                    self.floor = key.max(std::mem::take(&mut self.floor));
                    self.visit_page(id, page)?;
                }
                Element::Row { key, value, is_bucket } if key > self.last && key >= self.floor => {
                    self.last = key.clone();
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
