//! Builds a protobuf response from encoded fields and from rows that are read from the store.
//!
//! Rows are copied into the response while the memory budget allows it. The remaining rows are
//! *deferred*: they are read while the client receives the response. gRPC sends the length of a
//! message first, so deferred rows are read twice. The first read skips large values, and only adds
//! up the lengths. Until the second read, the response keeps a *cursor*, which is the position of
//! the deferred rows in the store, as [`DeferredParts`].

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use metastore_domain::RowRef;
use metastore_domain::kv::version::{APART_BYTES, put_varint};
use metastore_domain::mvcc::framing::{framed_len, put_framed};
use metastore_domain::view::Detail;
use metastore_messages::failpoints::Limit;
use prost::Message;

use crate::api::limits::{MemoryKind, Share};
use crate::api::status;
use crate::api::wire::response::{DeferredParts, EncodedResponse, UNCOUNTED_BYTES};
use crate::replica::{Slices, Taken, Unreadable};

/// The maximum length of a part of the response, unless a single row is longer.
const PART_BYTES: usize = 64 << 10;
/// If rows have large values, only this many bytes of them are held in memory, and the rest are
/// deferred. Measuring deferred rows reads no large values, so the client gets its first bytes
/// sooner.
const HELD_BYTES: usize = 1 << 20;
/// Replaces [`HELD_BYTES`] while plenty of memory is free. Most pages of a list are then read only
/// once.
const AMPLE_HELD_BYTES: usize = 4 << 20;
/// The number of rows that are read at a time to add up their lengths.
const SLICE_ROWS: usize = 10_000;
/// The cursors of a response are not charged to the memory budget up to this total size.
const UNCOUNTED_CURSOR_BYTES: usize = 2 * UNCOUNTED_BYTES;

/// A response under construction.
#[derive(Debug)]
pub struct ResponseBuilder {
    fields: Fields,
    /// Bytes of rows that are in memory.
    held_bytes: usize,
    memory: Share,
    /// No further rows are held in memory: all rows that follow are deferred.
    is_full: bool,
    /// The length of the first row, if there was no memory for it.
    refused_first_row: Option<usize>,
    /// The total memory of the cursors that will read the deferred rows.
    cursor_bytes: usize,
}

/// Encoded fields, as a list of finished parts and an `open` buffer for the next part. A finished
/// part is never copied when more fields follow. `len` is the total length, including deferred
/// rows.
#[derive(Debug, Default)]
struct Fields {
    parts: Vec<Part>,
    open: BytesMut,
    len: usize,
}

#[derive(Debug)]
enum Part {
    /// Bytes that are in memory.
    Held(Bytes),
    /// Rows that are read while the response is sent.
    Deferred(DeferredParts),
}

impl Part {
    /// Returns an upper bound for the length of the part's longest row.
    fn longest(&self) -> usize {
        match self {
            Self::Held(bytes) => bytes.len(),
            Self::Deferred(later) => later.longest,
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Held(bytes) => bytes.len(),
            Self::Deferred(later) => later.len,
        }
    }
}

impl ResponseBuilder {
    /// Rows that are held in memory are charged to `memory`, as far as they exceed
    /// [`UNCOUNTED_BYTES`].
    pub fn new(memory: Share) -> Self {
        Self {
            fields: Fields::default(),
            held_bytes: 0,
            memory,
            is_full: false,
            refused_first_row: None,
            cursor_bytes: 0,
        }
    }

    /// The length of the first row, if there was no memory for it.
    pub fn refused_first_row(&self) -> Option<usize> {
        self.refused_first_row
    }

    /// Appends the fields of a message.
    pub fn append_fields(&mut self, message: &impl Message) {
        self.fields.append(|open| message.encode_raw(open));
    }

    /// Appends a nested message as the field `tag`. `fill` adds its fields.
    pub fn append_message(
        &mut self,
        tag: u8,
        fill: impl FnOnce(&mut Self) -> Result<(), Unreadable>,
    ) -> Result<(), Unreadable> {
        let before = std::mem::take(&mut self.fields);
        fill(self)?;
        let message = std::mem::replace(&mut self.fields, before);
        self.fields.nest(tag, message);
        Ok(())
    }

    /// Appends the next rows as the repeated field `tag`. Stops when there is no memory for a row,
    /// or when `is_enough` returns true for the number and the total length of the appended rows.
    pub fn append_rows_until(
        &mut self,
        tag: u8,
        rows: &mut impl Slices,
        is_enough: impl Fn(usize, usize) -> bool,
    ) -> Result<(), Unreadable> {
        self.append_rows_within(usize::MAX, tag, rows, is_enough)
    }

    /// As [`Self::append_rows_until`], but also stops before a row with which the rows would exceed
    /// `bytes_max`. That limit does not apply to the first row.
    pub fn append_rows_within(
        &mut self,
        bytes_max: usize,
        tag: u8,
        rows: &mut impl Slices,
        is_enough: impl Fn(usize, usize) -> bool,
    ) -> Result<(), Unreadable> {
        if !rows.has_more() {
            return Ok(());
        }
        let mut count = 0;
        let before = self.fields.len;
        rows.read(Detail::Whole, &mut |row| {
            let len = framed_len(row);
            if count > 0 && self.fields.len - before + len > bytes_max {
                return Taken::Refused;
            }
            let is_reserved = self.reserve_row(len);
            if !is_reserved {
                self.is_full = true;
                self.refused_first_row = if self.held_bytes == 0 { Some(len) } else { None };
                return Taken::Refused;
            }
            count += 1;
            self.append_row(tag, row, len);
            continue_if(!is_enough(count, self.fields.len - before))
        })
    }

    /// Appends all remaining rows as the repeated field `tag`. Rows that are not held are deferred.
    pub fn append_all_rows(&mut self, tag: u8, rows: &mut impl Slices) -> Result<(), Unreadable> {
        if !self.is_full {
            let target_bytes = if self.memory.is_ample() { AMPLE_HELD_BYTES } else { HELD_BYTES };
            // Deferring pays only if the average row is large enough for its value to be stored
            // apart from its key. Measuring smaller rows would cost as much as reading them.
            let is_enough = |count: usize, len: usize| {
                let has_large_values = len >= count * APART_BYTES;
                has_large_values && len >= target_bytes
            };
            self.append_rows_until(tag, rows, is_enough)?;
        }
        if !rows.has_more() {
            return Ok(());
        }
        // All further rows are deferred too. Otherwise the response would hold their memory while
        // it waits for memory to read these rows.
        self.is_full = true;
        rows.prepare()?;
        let cursor_memory = self.reserve_cursor(size_of_val(rows) + rows.held_bytes())?;

        // This read only adds up the lengths. The clone reads the rows again when they are sent.
        let rows_to_send = rows.clone();
        let lengths = measure(rows)?;
        self.fields.close();
        self.fields.len += lengths.total;
        self.fields.parts.push(Part::Deferred(deferred_rows(
            tag,
            rows_to_send,
            lengths,
            cursor_memory,
        )));
        Ok(())
    }

    /// Reserves memory for the cursor of deferred rows. The first few cursors of a response are not
    /// charged.
    fn reserve_cursor(&mut self, bytes: usize) -> Result<Share, Unreadable> {
        self.cursor_bytes += bytes;
        let mut memory = self.memory.of_kind(MemoryKind::OutputBuffers);
        let fits = self.cursor_bytes <= UNCOUNTED_CURSOR_BYTES || memory.grow(bytes);
        if fits { Ok(memory) } else { Err(Unreadable::NoMemory) }
    }

    /// Takes memory for a row. Returns `false` if there is none.
    fn reserve_row(&mut self, len: usize) -> bool {
        let charged_bytes = (self.held_bytes + len).saturating_sub(UNCOUNTED_BYTES);
        let has_space = self.memory.grow_to(charged_bytes);
        if has_space {
            self.held_bytes += len;
        }
        has_space
    }

    /// Appends one row, and begins a new part if the open part would become too long. `len` is the
    /// [`framed_len`] of the row.
    fn append_row(&mut self, tag: u8, row: RowRef<'_>, len: usize) {
        let open = &self.fields.open;
        if !open.is_empty() && open.len() + len > PART_BYTES {
            self.fields.close();
            self.fields.open.reserve(len.max(PART_BYTES));
        }
        self.fields.append(|open| put_framed(open, tag, row));
    }

    pub fn into_response(mut self) -> EncodedResponse {
        // Memory that was reserved beyond the held rows is returned to the budget.
        self.memory.resize(self.memory.bytes().min(self.held_bytes));
        self.fields.close();
        // The parts before the first deferred part are sent directly. All others keep their order
        // in `delayed`.
        let mut ready = Vec::new();
        let mut delayed = VecDeque::new();
        for part in self.fields.parts {
            match part {
                Part::Held(bytes) if delayed.is_empty() => ready.push(bytes),
                part => delayed.push_back(part),
            }
        }
        let mut ready = ready.into_iter();
        EncodedResponse {
            body: ready.next().unwrap_or_default(),
            rest: ready.collect(),
            later: if delayed.is_empty() { None } else { Some(chain_parts(delayed)) },
            memory: Some(self.memory),
            ..EncodedResponse::default()
        }
    }
}

impl Fields {
    fn append(&mut self, write: impl FnOnce(&mut BytesMut)) {
        let before = self.open.len();
        write(&mut self.open);
        self.len += self.open.len() - before;
    }

    /// Appends `message` as the length-delimited field `tag`.
    fn nest(&mut self, tag: u8, message: Self) {
        self.append(|open| {
            open.put_u8(tag);
            put_varint(open, message.len as u64);
        });
        self.len += message.len;
        if message.parts.is_empty() {
            self.open.put_slice(&message.open);
            return;
        }
        self.close();
        self.parts.extend(message.parts);
        self.open = message.open;
    }

    /// Turns the open buffer into a finished part.
    fn close(&mut self) {
        if !self.open.is_empty() {
            self.parts.push(Part::Held(std::mem::take(&mut self.open).freeze()));
        }
    }
}

/// The encoded lengths of several rows.
#[derive(Clone, Copy)]
struct RowLengths {
    total: usize,
    longest: usize,
}

/// Reads the remaining rows without their large values, and adds up their lengths.
fn measure(rows: &mut impl Slices) -> Result<RowLengths, Unreadable> {
    let mut lengths = RowLengths { total: 0, longest: 0 };
    while rows.has_more() {
        let mut rows_in_slice = 0;
        rows.read(Detail::Heads, &mut |row| {
            let len = framed_len(row);
            rows_in_slice += 1;
            lengths.total += len;
            lengths.longest = lengths.longest.max(len);
            // Tests can lower the limit.
            continue_if(rows_in_slice < Limit::ReadSliceRows.or(SLICE_ROWS))
        })?;
    }
    Ok(lengths)
}

/// Returns a part that reads the remaining rows while the client receives them.
fn deferred_rows(
    tag: u8,
    mut rows: impl Slices,
    lengths: RowLengths,
    cursor_memory: Share,
) -> DeferredParts {
    let RowLengths { total: len, longest } = lengths;
    let mut left = len;
    let next = move |wanted_bytes: usize| {
        // The closure owns the share, so the cursor stays charged for as long as it exists.
        let _charged = &cursor_memory;
        if !rows.has_more() {
            return Ok(None);
        }
        let mut out = BytesMut::with_capacity(left.min(wanted_bytes + longest));
        let read = rows.read(Detail::Whole, &mut |row| {
            put_framed(&mut out, tag, row);
            continue_if(out.len() < wanted_bytes)
        });
        left = left.saturating_sub(out.len());
        read.map(|()| Some(out.freeze())).map_err(|error| status::unreadable(&error))
    };
    DeferredParts { len, longest, next: Box::new(next) }
}

/// Chains several parts into one deferred part.
fn chain_parts(mut parts: VecDeque<Part>) -> DeferredParts {
    let len = parts.iter().map(Part::len).sum();
    let longest = parts.iter().map(Part::longest).max().unwrap_or(0);
    let next = move |wanted_bytes| {
        while let Some(part) = parts.pop_front() {
            let mut later = match part {
                Part::Held(bytes) => return Ok(Some(bytes)),
                Part::Deferred(later) => later,
            };
            if let Some(bytes) = (later.next)(wanted_bytes)? {
                // The part stays at the front until it has no more bytes.
                parts.push_front(Part::Deferred(later));
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    };
    DeferredParts { len, longest, next: Box::new(next) }
}

fn continue_if(wants_more: bool) -> Taken {
    if wants_more { Taken::More } else { Taken::Enough }
}
