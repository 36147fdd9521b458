//! Splits the bytes of a client's stream into gRPC messages. A message begins with a prefix of a
//! compression flag and a length, and may span several HTTP/2 frames.
//!
//! Memory grows with the bytes that have arrived, never with the length that a prefix announces: a
//! client may announce a message and not send it.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use tonic::Status;

use crate::rpc::PREFIX_LEN;

/// An incomplete message is buffered in pieces. This is the largest capacity that is allocated for
/// a piece in advance.
const PIECE_BYTES: usize = 64 << 10;

/// The bytes that have arrived and belong to no complete message yet.
#[derive(Debug)]
pub struct Framing {
    /// The longest accepted message, in bytes.
    limit: usize,
    /// In the order of arrival. The pieces are joined only when the message is complete: one
    /// growing buffer would take twice the message's length.
    pieces: VecDeque<BytesMut>,
    /// The total length of all pieces.
    held: usize,
    /// The length of the message whose prefix was read last, including that prefix. It is not reset
    /// when the message is taken, so it is out of date until the next prefix has been read.
    announced_len: usize,
}

impl Framing {
    pub fn new(limit: usize) -> Self {
        Self { limit, pieces: VecDeque::new(), held: 0, announced_len: 0 }
    }

    /// The number of bytes in memory.
    pub fn held(&self) -> usize {
        self.held
    }

    /// The length of the incomplete first message with its prefix, once that prefix has been read.
    pub fn announced_len(&self) -> usize {
        self.announced_len
    }

    /// Copies a frame. A reference to it would keep the connection's whole read buffer in memory.
    pub fn push(&mut self, mut frame: &[u8]) {
        self.held += frame.len();
        if let Some(last) = self.pieces.back_mut() {
            let (fits, rest) = frame.split_at(frame.len().min(last.capacity() - last.len()));
            last.extend_from_slice(fits);
            frame = rest;
        }
        if !frame.is_empty() {
            let stored = self.held - frame.len();
            let missing = self.announced_len.saturating_sub(stored);
            // Allocate ahead at most half of what has already arrived. A request may have to wait
            // for memory after its first bytes, and must not hold a large, empty piece meanwhile.
            let capacity_ahead = missing.min(PIECE_BYTES).min(stored / 2);
            let mut piece = BytesMut::with_capacity(frame.len().max(capacity_ahead));
            piece.extend_from_slice(frame);
            self.pieces.push_back(piece);
        }
    }

    /// Removes and returns the first message if all of it has arrived. A message that is too long
    /// is refused as soon as its prefix has arrived.
    pub fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        let has_encoding = false;
        Ok(self.take_flagged(has_encoding)?.map(|(message, _)| message))
    }

    /// Like [`Self::take_message`], but also returns whether the message is compressed. A
    /// compressed message is an error unless `has_encoding` says that the call has named an
    /// encoding.
    pub fn take_flagged(&mut self, has_encoding: bool) -> Result<Option<(Bytes, bool)>, Status> {
        let Some([compressed, len @ ..]) = self.prefix() else { return Ok(None) };
        let len = u32::from_be_bytes(len) as usize;
        if len > self.limit {
            return Err(too_long(len, self.limit));
        }
        // gRPC defines only the flag values 0 (plain) and 1 (compressed).
        if compressed > 1 {
            let text = format!("grpc: received unexpected payload format {compressed}");
            return Err(Status::internal(text));
        }
        let is_compressed = compressed == 1;
        if is_compressed && !has_encoding {
            let text = "grpc: compressed flag set with identity or empty encoding";
            return Err(Status::internal(text));
        }
        self.announced_len = PREFIX_LEN + len;
        if self.held < self.announced_len {
            return Ok(None);
        }
        let mut message = self.take(self.announced_len);
        message.advance(PREFIX_LEN);
        Ok(Some((message.freeze(), is_compressed)))
    }

    fn prefix(&self) -> Option<[u8; PREFIX_LEN]> {
        let mut prefix = [0; PREFIX_LEN];
        let mut arrived = self.pieces.iter().flat_map(|piece| piece.iter());
        for byte in &mut prefix {
            *byte = *arrived.next()?;
        }
        Some(prefix)
    }

    /// Removes and returns the first `len` bytes, which must have arrived. They are usually in one
    /// piece, and are then not copied.
    fn take(&mut self, len: usize) -> BytesMut {
        self.held -= len;
        let mut taken = BytesMut::new();
        while taken.len() < len
            && let Some(mut piece) = self.pieces.pop_front()
        {
            let rest = piece.split_off(piece.len().min(len - taken.len()));
            if !rest.is_empty() {
                self.pieces.push_front(rest);
            }
            if taken.is_empty() && piece.len() == len {
                return piece;
            }
            taken.reserve(len - taken.len());
            taken.extend_from_slice(&piece);
        }
        taken
    }
}

pub(super) fn too_long(len: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({len} vs. {limit})"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_the_same_for_every_length_of_frames() {
        let bytes = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x02de";
        for len in 1..=bytes.len() {
            let mut framing = Framing::new(3);
            let mut messages = Vec::new();
            for frame in bytes.chunks(len) {
                framing.push(frame);
                while let Some(message) = framing.take_message().unwrap() {
                    messages.push(message);
                }
            }
            assert_eq!(messages, [&b"abc"[..], b"", b"de"], "in frames of {len}");
            assert_eq!(framing.held(), 0);
        }
    }

    #[test]
    fn a_message_takes_memory_as_it_arrives() {
        const LEN: usize = 3 << 20;
        let mut framing = Framing::new(LEN);
        framing.push(&[0]);
        framing.push(&(LEN as u32).to_be_bytes());
        for frame in [0; LEN].chunks(16 << 10) {
            assert_eq!(framing.take_message().unwrap(), None);
            framing.push(frame);
            let held = framing.held();
            let memory: usize = framing.pieces.iter().map(BytesMut::capacity).sum();
            assert!(memory <= held + PIECE_BYTES, "{held} bytes arrived, and take {memory}");
        }
        assert_eq!(framing.take_message().unwrap().unwrap().len(), LEN);
    }

    #[test]
    fn the_prefix_is_enough_to_refuse_a_message_that_is_too_long_or_compressed() {
        let refused = |prefix: &[u8; 5]| {
            let mut framing = Framing::new(256);
            framing.push(prefix);
            framing.take_message().unwrap_err()
        };
        let too_long = refused(b"\0\0\0\x01\x01");
        assert_eq!(too_long.code(), tonic::Code::ResourceExhausted);
        assert_eq!(too_long.message(), "grpc: received message larger than max (257 vs. 256)");
        assert_eq!(refused(b"\x01\0\0\0\x01").code(), tonic::Code::Internal);
    }
}
