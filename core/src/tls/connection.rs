//! The connection type of the client port and the peer port: with or without TLS, accepted or
//! dialled.
//!
//! TLS handshakes run on one thread, and the connection is then served by another thread with its
//! own Tokio runtime. A [`Socket`] can therefore be *detached* from one runtime, and attaches
//! itself to the runtime that uses it next.

use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use rustix::net::{RecvFlags, recv};
use rustls::pki_types::{CertificateDer, UnixTime};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsStream;

use super::server_name::HelloFilter;
use super::x509::Role;

/// Enough of HTTP/2's preface to distinguish it from every method of HTTP/1.
const PREFACE: &[u8] = b"PRI";

/// A TCP or Unix socket that can move to the runtime of another thread, even while a TLS stream
/// wraps it.
#[derive(Debug)]
pub struct Socket {
    /// The socket while it is registered with a runtime.
    attached: Option<Attached>,
    /// The socket while it is between two runtimes. At most one of the two fields is set.
    detached: Option<Detached>,
    address: SocketAddr,
    /// A filter for reads, which is set if the other side begins a TLS handshake. The filter hides
    /// (*masks*) a server name in the ClientHello that rustls would refuse (`server_name.rs`).
    hellos: Option<Box<HelloFilter>>,
    /// Whether [`Self::limit_unsent`] was called.
    limits_unsent: bool,
}

#[derive(Debug)]
enum Attached {
    Tcp(TcpStream),
    Unix(UnixStream),
}

#[derive(Debug)]
enum Detached {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Socket {
    /// The address that is reported for every caller of a Unix socket. Such a caller is on this
    /// host, so it counts as loopback for limits and exemptions. No TCP connection has port 0.
    pub const UNIX_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    /// After [`Self::limit_unsent`], the kernel accepts a write only while it holds fewer unsent
    /// bytes than this.
    pub const UNSENT_BYTES: usize = 16 << 10;
    /// If a write is at most this long, the kernel may append later writes to the same TCP segment.
    pub const JOINED_WRITE_MAX: usize = 4 << 10;

    /// `address` is the address of the other side.
    pub fn new(stream: TcpStream, address: SocketAddr) -> Self {
        Self {
            attached: Some(Attached::Tcp(stream)),
            detached: None,
            address,
            hellos: None,
            limits_unsent: false,
        }
    }

    pub fn unix(stream: UnixStream) -> Self {
        let attached = Some(Attached::Unix(stream));
        Self {
            attached,
            detached: None,
            address: Self::UNIX_ADDRESS,
            hellos: None,
            limits_unsent: false,
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Keeps the kernel from buffering megabytes for a client that does not read. TCP's bytes in
    /// flight are not limited, so a distant client can still use its whole window.
    pub fn limit_unsent(&mut self) -> io::Result<()> {
        self.limits_unsent = true;
        match self.attach()? {
            Attached::Tcp(stream) => {
                SockRef::from(&*stream).set_tcp_notsent_lowat(Self::UNSENT_BYTES as u32)
            }
            Attached::Unix(stream) => {
                // A Unix socket has no option for unsent bytes, so its send buffer is limited.
                SockRef::from(&*stream).set_send_buffer_size(2 * Self::UNSENT_BYTES)
            }
        }
    }

    /// Performs a vectored write. If unsent bytes are limited, a long TCP write is sent with
    /// `MSG_EOR`, which ends the segment. Otherwise the kernel would append later writes to that
    /// segment up to 64 KiB, regardless of the limit. A plain `poll_write` does not set the flag.
    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let is_long =
            || parts.iter().map(|part| part.len()).sum::<usize>() > Self::JOINED_WRITE_MAX;
        if self.limits_unsent
            && is_long()
            && let Attached::Tcp(stream) = &*self.attach()?
        {
            let flags = libc::MSG_EOR | libc::MSG_NOSIGNAL;
            let send = || SockRef::from(stream).send_vectored_with_flags(parts, flags);
            loop {
                ready!(stream.poll_write_ready(context))?;
                match stream.try_io(Interest::WRITABLE, send) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    sent => return Poll::Ready(sent),
                }
            }
        }
        Pin::new(self.attached_stream()?).poll_write_vectored(context, parts)
    }

    /// Announces that the next bytes are a TLS ClientHello, so that reads mask its server name if
    /// necessary.
    pub fn expect_hello(&mut self) {
        self.hellos = Some(Box::default());
    }

    /// Whether the server name in the client's hello was masked.
    pub(super) fn has_masked_hello(&self) -> bool {
        self.hellos.as_ref().is_some_and(|it| it.has_masked)
    }

    /// Waits for the next byte, and returns it without consuming it. Returns `None` if the other
    /// side has closed the connection.
    pub async fn peek(&mut self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let count = match self.attach()? {
            Attached::Tcp(stream) => stream.peek(&mut byte).await?,
            Attached::Unix(stream) => {
                let peek = || {
                    let (count, _untruncated) =
                        recv(&*stream, byte.as_mut_slice(), RecvFlags::PEEK)?;
                    Ok(count)
                };
                stream.async_io(Interest::READABLE, peek).await?
            }
        };
        let [byte] = byte;
        Ok((count > 0).then_some(byte))
    }

    /// Registers a detached socket with the current runtime, and returns the socket.
    fn attach(&mut self) -> io::Result<&mut Attached> {
        if let Some(stream) = self.detached.take() {
            self.attached = Some(match stream {
                Detached::Tcp(stream) => Attached::Tcp(TcpStream::from_std(stream)?),
                Detached::Unix(stream) => Attached::Unix(UnixStream::from_std(stream)?),
            });
        }
        self.attached.as_mut().ok_or_else(|| ErrorKind::NotConnected.into())
    }

    fn attached_stream(&mut self) -> io::Result<&mut dyn Io> {
        Ok(match self.attach()? {
            Attached::Tcp(stream) => stream,
            Attached::Unix(stream) => stream,
        })
    }

    pub(super) fn detach(&mut self) -> io::Result<()> {
        if let Some(stream) = self.attached.take() {
            self.detached = Some(match stream {
                Attached::Tcp(stream) => Detached::Tcp(stream.into_std()?),
                Attached::Unix(stream) => Detached::Unix(stream.into_std()?),
            });
        }
        Ok(())
    }
}

/// The verified certificates of the other side. The port verifies them again whenever it reloads
/// its TLS files, and ends the connection if they are no longer trusted.
#[derive(Debug)]
pub(super) struct Verified {
    pub chain: Vec<CertificateDer<'static>>,
    pub role: Role,
    /// The time of the handshake.
    pub at: UnixTime,
    pub address: SocketAddr,
    pub is_refused: AtomicBool,
    /// Wakes the connection's task after a refusal. One waker suffices, because the same task reads
    /// and writes.
    pub task: AtomicWaker,
}

impl Verified {
    /// Fails all further reads and writes.
    pub(super) fn refuse(&self) {
        self.is_refused.store(true, Ordering::Release);
        self.task.wake();
    }
}

#[derive(Debug)]
enum Stream {
    Plain(Socket),
    Tls(Box<TlsStream<Socket>>),
}

/// A byte stream to a client or to another member, with or without TLS.
pub struct Connection {
    stream: Stream,
    /// The bytes that [`Self::is_http2`] has consumed. The next read returns them first.
    unread: Vec<u8>,
    pub(super) verified: Option<Arc<Verified>>,
    pub(super) common_name: Option<Arc<str>>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("address", &self.address()).finish_non_exhaustive()
    }
}

impl Connection {
    pub fn plain(socket: Socket) -> Self {
        Self::of(Stream::Plain(socket))
    }

    pub(super) fn tls(stream: TlsStream<Socket>) -> Self {
        Self::of(Stream::Tls(Box::new(stream)))
    }

    fn of(stream: Stream) -> Self {
        Self { stream, unread: Vec::new(), verified: None, common_name: None }
    }

    /// The address of the other side.
    pub fn address(&self) -> SocketAddr {
        self.socket().address
    }

    fn socket(&self) -> &Socket {
        match &self.stream {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => stream.get_ref().0,
        }
    }

    /// `None` for a Unix socket.
    pub fn tcp_socket(&self) -> Option<SockRef<'_>> {
        match self.socket() {
            Socket { attached: Some(Attached::Tcp(stream)), .. } => Some(stream.into()),
            Socket { detached: Some(Detached::Tcp(stream)), .. } => Some(stream.into()),
            _ => None,
        }
    }

    /// Makes closing the socket send a TCP reset. Otherwise the kernel would keep the unsent bytes
    /// for minutes.
    pub fn discard_unsent_on_close(&self) {
        if let Some(socket) = self.tcp_socket() {
            // This fails only for a connection that has ended.
            drop(socket.set_linger(Some(Duration::ZERO)));
        }
    }

    pub fn has_tls(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    /// The CommonName of the caller's verified certificate, possibly empty. `None` unless the
    /// port's `client_cert_auth` is on.
    pub fn common_name(&self) -> Option<Arc<str>> {
        self.common_name.clone()
    }

    /// Waits for the caller's first bytes, and returns whether they begin HTTP/2's preface. Later
    /// reads still return these bytes.
    pub async fn is_http2(&mut self) -> io::Result<bool> {
        let mut first = Vec::with_capacity(PREFACE.len());
        while first.len() < PREFACE.len() && PREFACE.starts_with(&first) {
            let missing = (PREFACE.len() - first.len()) as u64;
            let count = (&mut *self).take(missing).read_buf(&mut first).await?;
            if count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        self.unread = first;
        Ok(self.unread == PREFACE)
    }

    /// Leaves the runtime of this thread. The thread that reads or writes next takes it over.
    pub fn detach(&mut self) -> io::Result<()> {
        match &mut self.stream {
            Stream::Plain(socket) => socket.detach(),
            Stream::Tls(stream) => stream.get_mut().0.detach(),
        }
    }

    /// Returns the stream for a read or write, or an error if the other side's certificate is no
    /// longer trusted. It also registers the task, so that a later refusal wakes it.
    fn trusted_stream(&mut self, context: &Context<'_>) -> io::Result<Pin<&mut dyn Io>> {
        if let Some(verified) = &self.verified {
            verified.task.register(context.waker());
            if verified.is_refused.load(Ordering::Acquire) {
                let reason = "the certificate of the other side is no longer trusted";
                return Err(io::Error::new(ErrorKind::ConnectionAborted, reason));
            }
        }
        Ok(match &mut self.stream {
            Stream::Plain(socket) => Pin::new(socket),
            Stream::Tls(stream) => Pin::new(&mut **stream),
        })
    }
}

trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // `hellos` is taken out for the read, because the stream borrows all of `self`.
        let Some(mut hellos) = self.hellos.take_if(|it| !it.is_done()) else {
            return Pin::new(self.attached_stream()?).poll_read(context, buffer);
        };
        let read = hellos.poll_read(Pin::new(self.attached_stream()?), context, buffer);
        self.hellos = Some(hellos);
        read
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return self.trusted_stream(context)?.poll_read(context, buffer);
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(self.unread.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.get_mut().attached_stream()?).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_send(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().attached_stream()?).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().attached_stream()?).poll_shutdown(context)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().trusted_stream(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().trusted_stream(context)?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().trusted_stream(context)?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().trusted_stream(context)?.poll_shutdown(context)
    }
}
