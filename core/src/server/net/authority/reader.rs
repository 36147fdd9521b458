//! Lets the crate h2 accept requests with an invalid `:authority`. The bytes of a connection are
//! read through the [`Rewriter`], which removes that header. If the first request turns out to need
//! no rewriting, the rewriter is dropped and the stream is read directly.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop;

use super::rewriter::Rewriter;
use crate::server::net::traffic::spend_steps;

const READ_BYTES: usize = 8 << 10;

/// A client's stream on which h2 sees no invalid authority. Writes pass through unchanged.
pub(crate) struct AnyAuthority<S> {
    stream: S,
    /// `None` once the connection is known to need no rewriting.
    rewriting: Option<Box<Rewriting>>,
}

struct Rewriting {
    rewriter: Rewriter,
    /// What the rewriter has returned, and h2 has not read yet.
    unread: Bytes,
}

impl<S> AnyAuthority<S> {
    pub(crate) fn new(stream: S, header_bytes_max: u32) -> Self {
        let rewriter = Rewriter::new(header_bytes_max as usize);
        Self { stream, rewriting: Some(Box::new(Rewriting { rewriter, unread: Bytes::new() })) }
    }
}

impl Rewriting {
    /// Moves output to `buffer` until that is full, or the rewriter needs input.
    fn fill(&mut self, buffer: &mut ReadBuf<'_>) {
        while buffer.remaining() > 0 {
            if self.unread.is_empty() {
                let Some(bytes) = self.rewriter.pull() else { return };
                self.unread = bytes;
            }
            buffer.put_slice(&self.unread.split_to(self.unread.len().min(buffer.remaining())));
        }
    }

    fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A few bytes of input can expand to much output. This spends a step of tokio's cooperative
        // budget, so that the task yields even if it does not read the socket.
        let step = ready!(coop::poll_proceed(cx));
        let room = buffer.remaining();
        self.fill(buffer);
        // Read until the rewriter has produced some output, or the stream has ended.
        while room > 0 && buffer.remaining() == room {
            let mut bytes = [0; READ_BYTES];
            let mut input = ReadBuf::new(&mut bytes);
            ready!(stream.as_mut().poll_read(cx, &mut input))?;
            if input.filled().is_empty() {
                break;
            }
            self.rewriter.push(input.filled());
            self.fill(buffer);
        }
        step.made_progress();
        // `traffic.rs` makes a task yield sooner if a read contained many frames. Their number is
        // not known here, so assume the worst.
        let assumed_frames = usize::MAX;
        spend_steps(cx, assumed_frames);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, rewriting } = self.get_mut();
        let Some(active) = rewriting else { return Pin::new(stream).poll_read(cx, buffer) };
        let read = active.poll_read(Pin::new(stream), cx, buffer);
        if active.unread.is_empty() && active.rewriter.is_done() {
            *rewriting = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    /// What h2 reads, five bytes at a time, and whether the rewriter is still there.
    async fn read(sent: &[u8]) -> (Vec<u8>, bool) {
        let mut reader = AnyAuthority::new(sent, 1000);
        let mut all = Vec::new();
        let mut part = [0; 5];
        while let count @ 1.. = reader.read(&mut part).await.unwrap() {
            all.extend_from_slice(&part[..count]);
        }
        (all, reader.rewriting.is_some())
    }

    #[tokio::test]
    async fn only_a_connection_with_a_bad_authority_keeps_its_rewriter() {
        let sent = |block: &[u8]| {
            let head = [0, 0, block.len() as u8, 1, 4, 0, 0, 0, 1];
            [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &head, block].concat()
        };
        assert_eq!(read(&sent(b"\x01\x01a")).await, (sent(b"\x01\x01a"), false));
        assert_eq!(read(&sent(b"\x01\x01/")).await, (sent(b""), true));
    }
}
