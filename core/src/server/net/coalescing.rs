//! Coalesces the writes to a connection.
//!
//! The HTTP/2 library writes and flushes each long frame separately, and most clients allow frames
//! of only 16 KiB. A system call for each frame is expensive in a large Range or a watch. This
//! wrapper therefore buffers the writes and ignores the library's flushes. The connection's task
//! calls `poll_send` when the library has no more work.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum size of the buffer. This is also the most that the kernel sends as one segment.
pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// A handle to the buffered stream. One task owns all clones, so the lock is never contended.
pub(super) struct Coalescing<S>(Arc<Mutex<Buffered<S>>>);

struct Buffered<S> {
    stream: S,
    /// The bytes that are not written yet. `poll_send` frees the allocation, so that an idle
    /// connection has none.
    waiting: BytesMut,
    limit: usize,
}

impl<S> Clone for Coalescing<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Buffered {
            stream,
            waiting: BytesMut::new(),
            limit: BUFFER_BYTES,
        })))
    }

    /// Sets the maximum size of the buffer, which must not exceed [`BUFFER_BYTES`].
    pub(super) fn set_limit(&self, bytes: usize) {
        self.0.lock().limit = bytes;
    }

    /// Writes the buffered bytes, and flushes the stream.
    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        ready!(buffered.poll_drain(cx))?;
        buffered.waiting = BytesMut::new();
        Pin::new(&mut buffered.stream).poll_flush(cx)
    }
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.waiting.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.waiting))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.waiting.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Buffers up to `limit` bytes of `parts`, and returns their number. If they do not fit, the
    /// buffer is written first.
    fn poll_add(&mut self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let len = parts.iter().map(|part| part.len()).sum::<usize>().min(self.limit);
        if self.waiting.len() + len > self.limit {
            ready!(self.poll_drain(cx))?;
        }
        if !self.waiting.is_empty() {
            // From the second write on, reserve the full size: growing in steps would copy the
            // bytes repeatedly.
            self.waiting.reserve(self.limit - self.waiting.len());
        }
        self.waiting.reserve(len);
        let mut left = len;
        for part in parts {
            let (taken, _rest) = part.split_at(part.len().min(left));
            self.waiting.extend_from_slice(taken);
            left -= taken.len();
        }
        Poll::Ready(Ok(len))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_add(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_add(cx, parts)
    }

    /// Returns `false`, so that the library joins more short frames into one write: it then copies
    /// frames of less than 1 KiB into its own buffer, and not only those of less than 256 bytes.
    fn is_write_vectored(&self) -> bool {
        false
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn bytes_wait_until_the_buffer_is_full_or_they_are_sent() {
        let mut stream = Coalescing::new(Vec::new());
        let written = |stream: &Coalescing<Vec<u8>>| stream.0.lock().stream.len();
        for frame in 0..5 {
            stream.write_all(&[frame; BUFFER_BYTES / 4]).await.unwrap();
            stream.flush().await.unwrap();
            assert_eq!(written(&stream), if frame < 4 { 0 } else { BUFFER_BYTES });
        }
        poll_fn(|cx| stream.poll_send(cx)).await.unwrap();
        assert_eq!(written(&stream), 5 * BUFFER_BYTES / 4);
        assert_eq!(stream.0.lock().waiting.capacity(), 0);
    }

    #[tokio::test]
    async fn a_slow_reader_blocks_the_writer_and_gets_everything_in_order() {
        let (ours, mut theirs) = tokio::io::duplex(1000);
        let sent: Vec<u8> = (0..5 * BUFFER_BYTES).map(|at| (at % 251) as u8).collect();
        let mut stream = Coalescing::new(ours);
        let watched = stream.clone();
        let mut writing = Box::pin(async {
            for part in sent.chunks(BUFFER_BYTES + 7).flat_map(|part| part.chunks(40_000)) {
                stream.write_all(part).await.unwrap();
            }
            stream.shutdown().await.unwrap();
        });
        assert!((&mut writing).now_or_never().is_none());
        assert!(watched.0.lock().waiting.len() <= BUFFER_BYTES);
        let mut got = Vec::new();
        let ((), read) = tokio::join!(writing, theirs.read_to_end(&mut got));
        assert_eq!(read.unwrap(), sent.len());
        assert!(got == sent);
    }
}
