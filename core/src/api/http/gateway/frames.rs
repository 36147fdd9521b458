//! Parses a client's websocket frames incrementally, as their bytes arrive.
//!
//! The reader of the websocket library buffers a whole message and keeps that buffer afterwards,
//! outside the memory budget. The library is therefore used only to parse the frame headers, and
//! data is passed on at once.

use std::io::Cursor;

use bytes::{Buf, Bytes, BytesMut};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// The longest payload of a control frame (RFC 6455, 5.5).
const CONTROL_MAX: u64 = 125;

#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    /// A part of a text or binary message.
    Data(Bytes),
    Ping(Bytes),
    Close,
    /// The client has broken the protocol.
    Invalid,
}

#[derive(Debug, Default)]
pub struct Frames {
    bytes: BytesMut,
    open: Option<OpenFrame>,
}

/// A frame whose header has been read.
#[derive(Debug)]
struct OpenFrame {
    opcode: OpCode,
    /// The masking key, rotated so that its first byte applies to the next byte of the payload.
    mask: [u8; 4],
    /// The bytes of the payload that have not been read yet.
    left: u64,
}

/// The result of reading the header of a frame.
enum Header {
    Valid(OpenFrame),
    Incomplete,
    Invalid,
}

impl Frames {
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next item, or `None` if more bytes are needed. Pongs and empty data frames are
    /// skipped.
    pub fn take(&mut self) -> Option<Received> {
        loop {
            let Some(open) = &mut self.open else {
                match self.read_header() {
                    Header::Valid(frame) => self.open = Some(frame),
                    Header::Incomplete => return None,
                    Header::Invalid => return Some(Received::Invalid),
                }
                continue;
            };
            let opcode = open.opcode;
            let len = open.left.min(self.bytes.len() as u64);
            // Data is passed on in parts, but a control frame only as a whole.
            let is_control = matches!(opcode, OpCode::Control(_));
            let is_complete = len == open.left;
            if !is_complete && (len == 0 || is_control) {
                return None;
            }
            let mut payload = self.bytes.split_to(len as usize);
            open.consume(&mut payload);
            if open.left == 0 {
                self.open = None;
            }
            match opcode {
                OpCode::Data(_) if len > 0 => return Some(Received::Data(payload.freeze())),
                OpCode::Control(Control::Ping) => return Some(Received::Ping(payload.freeze())),
                OpCode::Control(Control::Close) => return Some(Received::Close),
                _ => {}
            }
        }
    }

    /// Parses the next frame's header, and removes its bytes if it is valid.
    fn read_header(&mut self) -> Header {
        let mut cursor = Cursor::new(&*self.bytes);
        let (header, len) = match FrameHeader::parse(&mut cursor) {
            Ok(Some(parsed)) => parsed,
            Ok(None) => return Header::Incomplete,
            Err(_malformed) => return Header::Invalid,
        };
        let Some(frame) = OpenFrame::of(&header, len) else { return Header::Invalid };
        self.bytes.advance(cursor.position() as usize);
        Header::Valid(frame)
    }
}

impl OpenFrame {
    /// Returns `None` if the header is invalid. A client's frame must have a mask.
    fn of(header: &FrameHeader, len: u64) -> Option<Self> {
        let is_valid = match header.opcode {
            OpCode::Data(Data::Reserved(_)) | OpCode::Control(Control::Reserved(_)) => false,
            OpCode::Data(_) => true,
            OpCode::Control(_) => header.is_final && len <= CONTROL_MAX,
        };
        let has_extension = header.rsv1 || header.rsv2 || header.rsv3;
        let open = Self { opcode: header.opcode, mask: header.mask?, left: len };
        (is_valid && !has_extension).then_some(open)
    }

    /// Unmasks the next bytes of the payload in place, and counts them as read.
    fn consume(&mut self, payload: &mut [u8]) {
        for (byte, mask) in payload.iter_mut().zip(self.mask.iter().cycle()) {
            *byte ^= mask;
        }
        self.mask.rotate_left(payload.len() % 4);
        self.left -= payload.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// "Hel", a ping "x", and the continuation "lo!!!", each masked with 1, 2, 3, 4.
    const BYTES: &[u8] = b"\x01\x83\x01\x02\x03\x04Igo\x89\x81\x01\x02\x03\x04y\
        \x80\x85\x01\x02\x03\x04mm\x22\x25\x20";

    #[test]
    fn frames_are_the_same_for_every_length_of_reads() {
        for len in 1..=BYTES.len() {
            let mut frames = Frames::default();
            let mut data = Vec::new();
            let mut others = Vec::new();
            for read in BYTES.chunks(len) {
                frames.push(read);
                while let Some(received) = frames.take() {
                    match received {
                        Received::Data(bytes) => data.extend(bytes),
                        other => others.push(other),
                    }
                }
            }
            assert_eq!((data, others), (b"Hello!!!".into(), vec![Received::Ping("x".into())]));
        }
    }

    #[test]
    fn a_frame_without_a_mask_or_a_long_ping_is_invalid() {
        for bytes in [&b"\x81\x01a"[..], b"\x89\xfe\x01\x00\0\0\0\0", b"\xc1\x80\0\0\0\0"] {
            let mut frames = Frames::default();
            frames.push(bytes);
            assert_eq!(frames.take(), Some(Received::Invalid), "{bytes:?}");
        }
    }
}
