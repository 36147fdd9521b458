//! Reads a client's bytes in short bursts, and yields between them. Lets short responses share a
//! write.
//!
//! The HTTP/2 library reads as long as bytes are there, and only then are the requests served.
//! Without yielding, a flood of requests would be in memory as a whole, and delay the other clients
//! of the thread.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop;

/// tokio's cooperative budget gives a task 128 steps before the task must yield. A read takes 32 of
/// them, so the task yields after 4 reads of about 8 KiB: some hundred small requests, which take a
/// few milliseconds.
const STEPS: usize = 32;

pub(super) fn yielding<S>(stream: S) -> Yielding<S> {
    Yielding { stream, has_written: false }
}

pub(super) struct Yielding<S> {
    stream: S,
    has_written: bool,
}

impl<S: AsyncRead + Unpin> AsyncRead for Yielding<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The read itself has taken one step.
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        for _ in 1..STEPS {
            if let Poll::Ready(step) = coop::poll_proceed(cx) {
                step.made_progress();
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Yielding<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, buffers)
    }

    /// The HTTP/2 library asks before its first write, to choose the frames that get a write of
    /// their own: from 256 bytes on if writes are vectored, else from 1 KiB on. It asks again for
    /// each write, so a long frame and its head still go out together.
    fn is_write_vectored(&self) -> bool {
        self.has_written && self.stream.is_write_vectored()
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
    use std::convert::Infallible;
    use std::time::Duration;

    use bytes::Bytes;
    use http::Response;
    use http_body_util::Full;
    use hyper::server::conn::http2::Builder;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::AsyncWriteExt;

    use super::*;

    const CALLS: u8 = 20;

    /// Notes the length of each write.
    struct Writes<'w>(&'w mut Vec<usize>);

    impl AsyncWrite for Writes<'_> {
        fn poll_write(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _cx: &mut Context<'_>,
            buffers: &[io::IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let len = buffers.iter().map(|buffer| buffer.len()).sum();
            self.0.push(len);
            Poll::Ready(Ok(len))
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// The number of writes for calls that arrive together, and get responses of `len` bytes.
    async fn writes(len: usize) -> usize {
        let (ours, mut theirs) = tokio::io::duplex(1 << 10);
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
        for call in 0..CALLS {
            // A frame HEADERS with `GET /`.
            sent.extend([0, 0, 3, 1, 5, 0, 0, 0, 2 * call + 1, 0x82, 0x86, 0x84]);
        }
        theirs.write_all(&sent).await.unwrap();
        let respond = move |_request| async move {
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(vec![0; len]))))
        };
        let mut lens = Vec::new();
        let stream = TokioIo::new(yielding(tokio::io::join(ours, Writes(&mut lens))));
        let served =
            Builder::new(TokioExecutor::new()).serve_connection(stream, service_fn(respond));
        tokio::time::timeout(Duration::from_secs(1), served).await.unwrap_err();
        assert!(lens.iter().sum::<usize>() > usize::from(CALLS) * len, "{lens:?}");
        lens.len()
    }

    #[tokio::test(start_paused = true)]
    async fn short_responses_share_a_write_and_a_long_one_takes_only_one() {
        let (short, long) = (writes(500).await, writes(3000).await);
        assert!(short <= 5, "{short} writes");
        assert!(long <= usize::from(CALLS) + 5, "{long} writes");
    }
}
