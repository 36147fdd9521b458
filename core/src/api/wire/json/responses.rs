//! Converts encoded gRPC responses to JSON as their bytes arrive, by protobuf's JSON mapping.
//!
//! A short message is written once it is complete, with its fields in declaration order. A long
//! message is written field by field, in wire order. Zero values are omitted, because clients test
//! whether a JSON key is present.
//!
//! The private functions return `None` if the bytes are not a valid message of the schema.

use std::io::Write;

use base64::engine::general_purpose::STANDARD;
use base64::{Engine, encoded_len};
use bytes::{Buf, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use tonic::Status;

use super::schema::{Field, Kind, Schema};
use crate::rpc::PREFIX_LEN;

/// The longest message or bytes field that is written in one step.
pub const SHORT_MAX: usize = 64 << 10;
/// A field's key and the varint after it take at most this many bytes.
const HEAD_MAX: usize = 15;

/// The result of [`JsonResponses::write`].
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// A message of this many encoded bytes follows. Nothing of it has been written.
    Begins(usize),
    /// The current message has been written completely.
    Ended,
    NeedsBytes,
}

/// The result of one step in writing a long message.
#[derive(PartialEq, Eq)]
enum Step {
    Done,
    NeedsBytes,
}

/// The bytes of a response that have not been written as JSON yet.
pub struct JsonResponses {
    schema: &'static Schema,
    bytes: BytesMut,
    /// The length of the message whose prefix has been read, until its first byte is written.
    next_len: Option<usize>,
    /// The long messages that are being written, the outermost first.
    open: Vec<Open>,
    /// The number of bytes of a long bytes field that have not been written yet.
    base64_left: usize,
}

/// A long message whose JSON object has been opened but not closed.
struct Open {
    schema: &'static Schema,
    /// The encoded length of the fields that have not been started yet.
    left: usize,
    object: Object,
}

impl JsonResponses {
    pub fn new(schema: &'static Schema) -> Self {
        Self { schema, bytes: BytesMut::new(), next_len: None, open: Vec::new(), base64_left: 0 }
    }

    pub fn push(&mut self, frame: &[u8]) {
        self.bytes.extend_from_slice(frame);
    }

    /// Appends as much of the current message to `out` as has arrived.
    pub fn write(&mut self, out: &mut Vec<u8>) -> Result<Progress, Status> {
        let progress = self.advance(out).ok_or_else(|| {
            Status::internal("metastore: a response cannot be decoded; please report this bug")
        });
        // An idle stream keeps no buffer.
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
        }
        progress
    }

    /// Implements [`Self::write`].
    fn advance(&mut self, out: &mut Vec<u8>) -> Option<Progress> {
        match self.next_len {
            // A new message begins.
            None if self.open.is_empty() => {
                let Some(&[_, len @ ..]) = self.bytes.first_chunk::<PREFIX_LEN>() else {
                    return Some(Progress::NeedsBytes);
                };
                self.bytes.advance(PREFIX_LEN);
                let len = u32::from_be_bytes(len) as usize;
                self.next_len = Some(len);
                return Some(Progress::Begins(len));
            }
            // A long message is under way, and the loop below continues it.
            None => {}
            Some(len) if len <= SHORT_MAX => {
                let Some(bytes) = self.bytes.get(..len) else { return Some(Progress::NeedsBytes) };
                write_message(self.schema, bytes, out)?;
                self.bytes.advance(len);
                self.next_len = None;
            }
            Some(left) => {
                self.open.push(Open { schema: self.schema, left, object: Object::begin(out) });
                self.next_len = None;
            }
        }
        while !self.open.is_empty() {
            let step = self.step(out)?;
            if step == Step::NeedsBytes {
                return Some(Progress::NeedsBytes);
            }
        }
        Some(Progress::Ended)
    }

    /// Writes the next field of a long message, or its end.
    fn step(&mut self, out: &mut Vec<u8>) -> Option<Step> {
        if self.base64_left > 0 {
            return self.continue_base64(out);
        }
        let open = self.open.last_mut()?;
        if open.left == 0 {
            self.open.pop()?.object.end(out);
            return Some(Step::Done);
        }
        let arrived = self.bytes.get(..open.left).unwrap_or(&self.bytes);
        if arrived.len() < open.left.min(HEAD_MAX) {
            return Some(Step::NeedsBytes);
        }
        let mut rest = arrived;
        let Head { field, varint, len } = read_head(open.schema, &mut rest)?;
        let head_len = arrived.len() - rest.len();
        let left_after_field = open.left.checked_sub(head_len.checked_add(len)?)?;
        // Only messages and bytes are written in pieces. A string is escaped as a whole.
        if len <= SHORT_MAX || matches!(field.kind, Kind::String) {
            let Some(bytes) = rest.get(..len) else { return Some(Step::NeedsBytes) };
            open.object.write_field(Entry { field, varint, bytes }, out)?;
            open.left = left_after_field;
            self.bytes.advance(head_len + len);
            return Some(Step::Done);
        }
        open.object.write_key(field, out);
        open.left = left_after_field;
        self.bytes.advance(head_len);
        if let Kind::Message(schema) = field.kind {
            self.open.push(Open { schema, left: len, object: Object::begin(out) });
        } else {
            out.push(b'"');
            self.base64_left = len;
        }
        Some(Step::Done)
    }

    /// Writes more of a long bytes field. The step is done when the field is complete.
    fn continue_base64(&mut self, out: &mut Vec<u8>) -> Option<Step> {
        let is_last = self.bytes.len() >= self.base64_left;
        // Encode whole groups of 3 bytes, because base64 allows padding only at the end.
        let len = if is_last { self.base64_left } else { self.bytes.len() / 3 * 3 };
        write_base64(self.bytes.get(..len)?, out)?;
        self.bytes.advance(len);
        self.base64_left -= len;
        if is_last {
            out.push(b'"');
        }
        Some(if is_last { Step::Done } else { Step::NeedsBytes })
    }
}

/// One field of an encoded message.
struct Entry<'b> {
    field: &'static Field,
    /// The value of a numeric field, or the length of `bytes`.
    varint: u64,
    bytes: &'b [u8],
}

/// What precedes the bytes of a field.
struct Head {
    field: &'static Field,
    /// The varint after the key.
    varint: u64,
    /// The length of the bytes that follow.
    len: usize,
}

/// Consumes a field's key and the varint after it, but not the field's content.
fn read_head(schema: &'static Schema, bytes: &mut &[u8]) -> Option<Head> {
    let (tag, wire_type) = decode_key(bytes).ok()?;
    let field = schema.by_number(tag)?;
    let varint = decode_varint(bytes).ok()?;
    let has_bytes = matches!(field.kind, Kind::String | Kind::Bytes | Kind::Message(_));
    let len = match wire_type {
        WireType::Varint if !has_bytes => 0,
        WireType::LengthDelimited if has_bytes => usize::try_from(varint).ok()?,
        _ => return None,
    };
    Some(Head { field, varint, len })
}

fn read_entry<'b>(schema: &'static Schema, rest: &mut &'b [u8]) -> Option<Entry<'b>> {
    let Head { field, varint, len } = read_head(schema, rest)?;
    Some(Entry { field, varint, bytes: rest.split_off(..len)? })
}

/// Whether the fields are sorted. The check ends at the first invalid field.
fn is_in_declaration_order(schema: &'static Schema, mut bytes: &[u8]) -> bool {
    std::iter::from_fn(|| read_entry(schema, &mut bytes)).is_sorted_by_key(|it| it.field.index)
}

/// Writes a whole message.
fn write_message(schema: &'static Schema, bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut object = Object::begin(out);
    // Fields usually arrive in declaration order, and then need not be collected and sorted.
    if is_in_declaration_order(schema, bytes) {
        let mut rest = bytes;
        while !rest.is_empty() {
            object.write_field(read_entry(schema, &mut rest)?, out)?;
        }
    } else {
        let mut entries = Vec::new();
        let mut rest = bytes;
        while !rest.is_empty() {
            entries.push(read_entry(schema, &mut rest)?);
        }
        entries.sort_by_key(|it| it.field.index);
        for entry in entries {
            object.write_field(entry, out)?;
        }
    }
    object.end(out);
    Some(())
}

/// A JSON object that is being written. The elements of a list must follow each other.
struct Object {
    last: Option<&'static Field>,
}

impl Object {
    fn begin(out: &mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { last: None }
    }

    /// Writes what precedes a value of `field`: a comma within a list, or else the end of the
    /// previous field and the new key.
    fn write_key(&mut self, field: &'static Field, out: &mut Vec<u8>) {
        match self.last.replace(field) {
            Some(last) if last.is_list && last.index == field.index => {
                out.push(b',');
                return;
            }
            Some(last) if last.is_list => out.extend_from_slice(b"],\""),
            Some(_) => out.extend_from_slice(b",\""),
            None => out.push(b'"'),
        }
        out.extend_from_slice(field.name.as_bytes());
        out.extend_from_slice(if field.is_list { b"\":[" } else { b"\":" });
    }

    fn write_field(&mut self, entry: Entry<'_>, out: &mut Vec<u8>) -> Option<()> {
        let Entry { field, varint, bytes } = entry;
        let has_presence =
            field.is_list || field.oneof.is_some() || matches!(field.kind, Kind::Message(_));
        // For a string or bytes, the varint is the length, so this also omits an empty value.
        if varint == 0 && !has_presence {
            return Some(());
        }
        self.write_key(field, out);
        match &field.kind {
            Kind::Int64 => write!(out, "\"{}\"", varint.cast_signed()).ok(),
            Kind::Uint64 => write!(out, "\"{varint}\"").ok(),
            Kind::Uint32 => write!(out, "{}", varint as u32).ok(),
            Kind::Bool => write!(out, "{}", varint != 0).ok(),
            Kind::String => serde_json::to_writer(out, &String::from_utf8_lossy(bytes)).ok(),
            Kind::Bytes => {
                out.push(b'"');
                write_base64(bytes, out)?;
                out.push(b'"');
                Some(())
            }
            Kind::Enum(names) => match names.iter().find(|(_, it)| *it == varint as i32) {
                Some((name, _)) => write!(out, "\"{name}\"").ok(),
                None => write!(out, "{}", varint as i32).ok(),
            },
            Kind::Message(schema) => write_message(schema, bytes, out),
        }
    }

    fn end(self, out: &mut Vec<u8>) {
        out.extend_from_slice(if self.last.is_some_and(|it| it.is_list) { b"]}" } else { b"}" });
    }
}

fn write_base64(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let start = out.len();
    out.resize(start + encoded_len(bytes.len(), true)?, 0);
    STANDARD.encode_slice(bytes, out.get_mut(start..)?).ok()?;
    Some(())
}
