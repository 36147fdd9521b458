//! Removes an invalid `:authority` from the HTTP/2 frames that a client sends, because the crate h2
//! would reset the stream. The first header block decides whether a connection is rewritten. This
//! file performs no I/O.
//!
//! Only header blocks are held back, each until it is complete. All other frames pass as they
//! arrive. So h2 still answers a client that waits for SETTINGS, and flow control, which counts
//! only DATA, is not affected.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::fields::{Table, has_bad_authority};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// HTTP/2's default limit of a frame's payload. Core announces no other.
const PAYLOAD_MAX: usize = 16 << 10;
const PRIORITY_BYTES: usize = 5;

// Types of frames.
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;

// Flags.
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// Rewrites one connection. Call [`Self::pull`] until it returns `None` before the next
/// [`Self::push`]. The rewriter then buffers at most one header block and the bytes of one push.
pub struct Rewriter {
    mode: Mode,
    input: BytesMut,
    /// The remaining bytes of the current frame, if that frame passes unchanged.
    passing_bytes: usize,
    /// Bytes at the start of `input` that are whole frames of an unfinished header block.
    held_bytes: usize,
    header_bytes_max: usize,
}

enum Mode {
    /// Contains the part of HTTP/2's preface that has not arrived yet.
    Preface(&'static [u8]),
    /// Waits for the first header block.
    Undecided,
    /// The first block had a bad authority, so every block is rewritten.
    Rewriting(Table),
    /// All further bytes pass unchanged.
    Transparent,
    /// h2 was told to close the connection. Further input is dropped.
    Refused,
}

/// The header of a frame.
#[derive(Clone, Copy)]
struct FrameHead {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

/// A header block, put together from its frames.
struct Block<'f> {
    first: FrameHead,
    priority: &'f [u8],
    fields: Vec<u8>,
}

impl Rewriter {
    /// `header_bytes_max` limits a header block, both as it is sent and decoded.
    pub fn new(header_bytes_max: usize) -> Self {
        let mode = Mode::Preface(PREFACE);
        let input = BytesMut::new();
        Self { mode, input, passing_bytes: 0, held_bytes: 0, header_bytes_max }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        if !matches!(self.mode, Mode::Refused) {
            self.input.extend_from_slice(bytes);
        }
    }

    /// Returns the next bytes for h2, or `None` if the rewriter needs more input.
    pub fn pull(&mut self) -> Option<Bytes> {
        if self.input.is_empty() {
            // Frees the memory that a large block took.
            self.input = BytesMut::new();
            return None;
        }
        match self.mode {
            Mode::Preface(missing) => Some(self.pull_preface(missing)),
            Mode::Undecided | Mode::Rewriting(_) => self.pull_frame(),
            Mode::Transparent => Some(self.input.split().freeze()),
            Mode::Refused => None,
        }
    }

    /// Whether nothing is held, and all further bytes would pass unchanged.
    pub fn is_done(&self) -> bool {
        matches!(self.mode, Mode::Transparent) && self.input.is_empty()
    }

    fn pull_preface(&mut self, missing: &'static [u8]) -> Bytes {
        let bytes = self.input.split_to(missing.len().min(self.input.len())).freeze();
        self.mode = match missing.strip_prefix(&*bytes) {
            Some([]) => Mode::Undecided,
            Some(rest) => Mode::Preface(rest),
            // This is not HTTP/2, and h2 will refuse it.
            None => Mode::Transparent,
        };
        bytes
    }

    fn pull_frame(&mut self) -> Option<Bytes> {
        if self.passing_bytes == 0 {
            let head = FrameHead::read(&self.input)?;
            if head.kind == HEADERS {
                return self.pull_headers(head);
            }
            self.passing_bytes = FrameHead::BYTES + head.length;
        }
        let count = self.passing_bytes.min(self.input.len());
        self.passing_bytes -= count;
        Some(self.input.split_to(count).freeze())
    }

    /// Collects the header block that begins with the frame `first`, and returns the bytes for h2.
    /// Returns `None` while the block is incomplete.
    fn pull_headers(&mut self, first: FrameHead) -> Option<Bytes> {
        loop {
            let head = FrameHead::read(self.input.get(self.held_bytes..)?)?;
            let continues = head.kind == CONTINUATION && head.stream == first.stream;
            let end = self.held_bytes + FrameHead::BYTES + head.length;
            let is_too_large = head.length > PAYLOAD_MAX || end > self.header_bytes_max;
            let is_interrupted = self.held_bytes > 0 && !continues;
            if is_too_large || is_interrupted {
                return Some(self.stop_rewriting());
            }
            if self.input.len() < end {
                return None;
            }
            self.held_bytes = end;
            if head.flags & END_HEADERS != 0 {
                return Some(self.rewrite_held_block().unwrap_or_else(|| self.stop_rewriting()));
            }
        }
    }

    /// Removes the complete block from the input, and returns its rewritten frames. Returns `None`
    /// if the block is malformed or too large, or if the connection needs no rewriting.
    fn rewrite_held_block(&mut self) -> Option<Bytes> {
        let block = Block::read(self.input.get(..self.held_bytes)?)?;
        if matches!(self.mode, Mode::Undecided) && has_bad_authority(&block.fields) {
            self.mode = Mode::Rewriting(Table::new());
        }
        let Mode::Rewriting(table) = &mut self.mode else { return None };
        let mut payload = block.priority.to_vec();
        table.rewrite(&block.fields, self.header_bytes_max, &mut payload)?;
        let frames = encode_frames(block.first, &payload);
        self.input.advance(self.held_bytes);
        self.held_bytes = 0;
        Some(frames)
    }

    /// Stops rewriting, and returns the next bytes for h2.
    ///
    /// If the connection was not being rewritten, the input passes unchanged from now on. Otherwise
    /// h2 lacks the client's HPACK table, and must not see the original bytes. h2 then receives a
    /// CONTINUATION without HEADERS, which makes it close the connection with PROTOCOL_ERROR, as it
    /// does for a malformed block.
    fn stop_rewriting(&mut self) -> Bytes {
        let input = std::mem::take(&mut self.input);
        if matches!(self.mode, Mode::Undecided) {
            self.mode = Mode::Transparent;
            return input.freeze();
        }
        self.mode = Mode::Refused;
        let mut frame = Vec::new();
        FrameHead { length: 0, kind: CONTINUATION, flags: END_HEADERS, stream: 0 }
            .write(&mut frame);
        frame.into()
    }
}

impl FrameHead {
    const BYTES: usize = 9;
    /// The size of the field `length`.
    const LENGTH_BYTES: usize = 3;

    fn read(bytes: &[u8]) -> Option<Self> {
        let mut bytes = bytes.get(..Self::BYTES)?;
        Some(Self {
            length: bytes.get_uint(Self::LENGTH_BYTES) as usize,
            kind: bytes.get_u8(),
            flags: bytes.get_u8(),
            // The highest bit is reserved.
            stream: bytes.get_u32() & (u32::MAX >> 1),
        })
    }

    fn write(self, output: &mut Vec<u8>) {
        output.put_uint(self.length as u64, Self::LENGTH_BYTES);
        output.put_slice(&[self.kind, self.flags]);
        output.put_u32(self.stream);
    }
}

impl<'f> Block<'f> {
    /// Returns `None` if the first frame is shorter than its padding and priority.
    fn read(mut frames: &'f [u8]) -> Option<Self> {
        let (first, mut payload) = take_frame(&mut frames)?;
        if first.flags & PADDED != 0 {
            let padding = usize::from(*payload.split_off_first()?);
            payload = payload.get(..payload.len().checked_sub(padding)?)?;
        }
        let priority_bytes = if first.flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
        let priority = payload.split_off(..priority_bytes)?;
        let mut fields = payload.to_vec();
        while let Some((_, payload)) = take_frame(&mut frames) {
            fields.extend_from_slice(payload);
        }
        Some(Self { first, priority, fields })
    }
}

fn take_frame<'f>(frames: &mut &'f [u8]) -> Option<(FrameHead, &'f [u8])> {
    let head = FrameHead::read(frames.split_off(..FrameHead::BYTES)?)?;
    Some((head, frames.split_off(..head.length)?))
}

/// Encodes a HEADERS frame like `first` but without padding, followed by as many CONTINUATION
/// frames as `payload` needs.
fn encode_frames(first: FrameHead, mut payload: &[u8]) -> Bytes {
    let mut output = Vec::with_capacity(payload.len() + FrameHead::BYTES);
    let mut kind = HEADERS;
    let mut flags = first.flags & (END_STREAM | PRIORITY);
    while payload.len() > PAYLOAD_MAX {
        let (part, rest) = payload.split_at(PAYLOAD_MAX);
        FrameHead { length: part.len(), kind, flags, ..first }.write(&mut output);
        output.extend_from_slice(part);
        kind = CONTINUATION;
        flags = 0;
        payload = rest;
    }
    FrameHead { length: payload.len(), kind, flags: flags | END_HEADERS, ..first }
        .write(&mut output);
    output.extend_from_slice(payload);
    output.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 64 << 10;
    const DATA: u8 = 0x0;
    const SETTINGS: u8 = 0x4;
    /// `:authority: /e` and `k: v`, which both enter the table.
    const BAD: &[u8] = b"\x41\x02/e\x40\x01k\x01v";
    const REWRITTEN: &[u8] = b"\x00\x01k\x01v";

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        FrameHead { length: payload.len(), kind, flags, stream }.write(&mut frame);
        [&frame, payload].concat()
    }

    fn whole(stream: u32, block: &[u8]) -> Vec<u8> {
        frame(HEADERS, END_HEADERS, stream, block)
    }

    fn opened(frames: &[Vec<u8>]) -> Vec<u8> {
        [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frames.concat()].concat()
    }

    /// The output, and whether the rewriter is done. Neither depends on how the input is cut.
    fn run(input: &[u8]) -> (Vec<u8>, bool) {
        let [whole, others @ ..] = [input.len(), 1, 7, 8192].map(|size| {
            let mut rewriter = Rewriter::new(LIMIT);
            let mut output = Vec::new();
            for part in input.chunks(size) {
                rewriter.push(part);
                output.extend(std::iter::from_fn(|| rewriter.pull()).flatten());
                assert!(rewriter.input.len() <= LIMIT + FrameHead::BYTES);
            }
            (output, rewriter.is_done())
        });
        assert!(others.iter().all(|other| *other == whole));
        whole
    }

    #[test]
    fn other_connections_pass_unchanged_and_need_no_rewriter_after_their_first_headers() {
        let good = opened(&[whole(1, b"\x83\x41\x03a:1"), whole(3, BAD)]);
        for input in [good, opened(&[whole(1, b"\x83")]), b"PUT / HTTP/1.1\r\n".to_vec()] {
            assert_eq!(run(&input), (input, true));
        }
    }

    #[test]
    fn frames_before_the_first_headers_are_not_held_back() {
        assert_eq!(run(&opened(&[])), (opened(&[]), false));
    }

    #[test]
    fn every_block_is_rewritten_and_data_stays_as_it_is() {
        let data = frame(DATA, PADDED, 1, &[&[0][..], &whole(5, BAD)].concat());
        let input =
            opened(&[whole(1, BAD), data.clone(), whole(3, b"\xbf\xbe"), whole(5, b"\xbf")]);
        let output = opened(&[whole(1, REWRITTEN), data, whole(3, REWRITTEN), whole(5, b"")]);
        assert_eq!(run(&input), (output, false));
    }

    #[test]
    fn padding_goes_and_priority_and_the_end_of_the_stream_stay() {
        let priority = &b"\x80\0\0\0\x10"[..];
        let flags = END_STREAM | PRIORITY;
        let input = opened(&[
            frame(HEADERS, flags | PADDED, 1, &[&[2], priority, &BAD[..3], &[0, 0]].concat()),
            frame(CONTINUATION, 0, 1, &[]),
            frame(CONTINUATION, END_HEADERS, 1, &BAD[3..]),
        ]);
        let output = frame(HEADERS, flags | END_HEADERS, 1, &[priority, REWRITTEN].concat());
        assert_eq!(run(&input).0, opened(&[output]));
    }

    #[test]
    fn a_block_that_outgrows_its_frame_is_continued() {
        let field = [&b"\x01k\x7c"[..], &[b'v'; 124]].concat();
        let literal = [&[0][..], &field].concat();
        let block = |count: usize| [&BAD[..4], &[0x40], &field, &vec![0xbe; count - 1]].concat();
        let full = literal.repeat(128);
        assert_eq!(run(&opened(&[whole(1, &block(128))])).0, opened(&[whole(1, &full)]));
        let two = [frame(HEADERS, 0, 1, &full), frame(CONTINUATION, END_HEADERS, 1, &literal)];
        assert_eq!(run(&opened(&[whole(1, &block(129))])).0, opened(&two));
    }

    #[test]
    fn bad_frames_go_to_h2_at_first_and_end_a_connection_that_is_rewritten() {
        let begun = frame(HEADERS, 0, 3, b"\x83");
        for (what, bad) in [
            ("bad HPACK", whole(3, b"\x80")),
            ("too much padding", frame(HEADERS, END_HEADERS | PADDED, 3, b"\x02\x83")),
            ("half a priority", frame(HEADERS, END_HEADERS | PRIORITY, 3, b"\0\0")),
            ("a large frame", whole(3, &[0x20; PAYLOAD_MAX + 1])),
            ("DATA in a block", [begun.clone(), frame(DATA, 0, 3, b"")].concat()),
            ("another stream", [begun.clone(), frame(CONTINUATION, END_HEADERS, 5, b"")].concat()),
            ("no end", [begun, frame(CONTINUATION, 0, 3, b"").repeat(LIMIT / 8)].concat()),
            ("too many fields", whole(3, &[0x83; LIMIT / 32])),
        ] {
            let first = opened(std::slice::from_ref(&bad));
            assert!(run(&first) == (first, true), "{what}");
            let refused = opened(&[whole(1, REWRITTEN), frame(CONTINUATION, END_HEADERS, 0, b"")]);
            assert!(run(&opened(&[whole(1, BAD), bad, whole(7, BAD)])).0 == refused, "{what}");
        }
    }
}
