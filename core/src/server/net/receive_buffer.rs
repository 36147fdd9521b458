//! Limits the kernel's receive buffer of an HTTP/1 connection, and charges its size to core's
//! memory budget. HTTP/1 has no flow control of its own, so the body of a waiting request fills
//! that buffer, and Linux's autotuning would grow the buffer to megabytes.
//!
//! TCP cannot take back a window that it has offered, even in the handshake. All client connections
//! therefore inherit a small buffer from their listener. An HTTP/2 connection enlarges its buffer
//! at once. An HTTP/1 connection does so only for a long request, and only if memory is available.
//!
//! The kernel grows a buffer during a read. To prevent growth, autotuning is turned off before a
//! read, and turned on again right after it. It cannot stay off, because the kernel would then drop
//! segments that fit TCP's window but whose overhead exceeds the buffer.

use std::ffi::c_int;
use std::io;
use std::os::fd::AsRawFd;

use socket2::SockRef;

use crate::api::limits::{RECEIVE_BUFFER_BYTES, Share, Supply};

/// Requests of up to this length do not make the kernel grow a buffer. While a connection has sent
/// only such requests, its reads need no extra system calls.
const SHORT_REQUEST_BYTES: usize = 4 << 10;
/// The TCP window of a small buffer. The buffer is enlarged only for a longer request, which would
/// otherwise need a second round trip.
const SMALL_WINDOW_BYTES: usize = RECEIVE_BUFFER_BYTES / 2;
/// For a request longer than this, the buffer may grow even if memory is scarce. The connection
/// then has to close after the response, but the request gains more time than reconnecting costs.
const LONG_REQUEST_BYTES: usize = 256 << 10;
/// The size to which a small buffer is enlarged, which is the kernel's default. Autotuning might
/// never start from a smaller size. The overhead of segments alone can grow a buffer to this size,
/// so such growth is not charged.
const TUNED_BYTES_MIN: usize = 128 << 10;
/// A buffer stops growing at this size, at which a request of the default maximum size arrives in
/// one round trip.
const TUNED_BYTES_MAX: usize = 3 << 20;
/// The bit of `SO_BUF_LOCK` that turns autotuning off.
const SOCK_RCVBUF_LOCK: u32 = 2;

/// Makes the buffers of a listener's connections small. To be called before it listens.
pub(super) fn start_small(listener: &SockRef<'_>) -> io::Result<()> {
    set_size(listener, RECEIVE_BUFFER_BYTES)?;
    // Since Linux 7.1, the size also clamps the window. The handshake would then choose a window
    // scale of 0, which limits a connection to 64 KiB for each round trip. The value 0 removes
    // the clamp.
    set_option(listener, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, 0)
}

/// Gives a small buffer the size from which autotuning works.
pub(super) fn enlarge(socket: &SockRef<'_>) -> io::Result<()> {
    set_size(socket, TUNED_BYTES_MIN)?;
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, TUNED_BYTES_MIN as u32)
}

/// Controls the buffer of one connection. Every read of the socket must be enclosed by
/// [`Self::before_read`] and [`Self::after_read`].
pub(super) struct ReceiveBuffer {
    /// The charge to the memory budget: 0 while the buffer is small, and its size once it has
    /// grown.
    memory: Share,
    has_only_short_requests: bool,
    /// `before_read` has turned autotuning off, so `after_read` has to turn it on again.
    is_autotuning_paused: bool,
}

impl ReceiveBuffer {
    /// Makes the buffer of `socket` small. `memory` is an empty share of the budget for sockets.
    /// Fails on kernels that [`set_size`] does not support.
    pub(super) fn new(socket: &SockRef<'_>, memory: Share) -> io::Result<Self> {
        // The buffer may have grown during the TLS handshake.
        set_size(socket, RECEIVE_BUFFER_BYTES)?;
        Ok(Self { memory, has_only_short_requests: true, is_autotuning_paused: false })
    }

    /// Either lets the buffer grow during the next read, or turns autotuning off for that read.
    ///
    /// `request_bytes` is how much of the current request has been read. If `allows_growth` is
    /// false, the buffer does not grow however long the request is.
    pub(super) fn before_read(
        &mut self,
        socket: &SockRef<'_>,
        request_bytes: usize,
        allows_growth: bool,
    ) -> io::Result<()> {
        self.has_only_short_requests &= request_bytes <= SHORT_REQUEST_BYTES;
        if self.has_only_short_requests {
            return Ok(());
        }
        if !allows_growth || !self.may_grow(request_bytes) {
            self.is_autotuning_paused = true;
            return set_autotuning(socket, false);
        }
        self.is_autotuning_paused = false;
        if !self.has_grown() {
            enlarge(socket)?;
            self.memory.resize(TUNED_BYTES_MIN);
        }
        Ok(())
    }

    /// Turns autotuning on again if it was off, and charges the size to which the buffer has grown.
    pub(super) fn after_read(&mut self, socket: &SockRef<'_>) -> io::Result<()> {
        if self.has_only_short_requests {
            return Ok(());
        }
        if self.is_autotuning_paused {
            set_autotuning(socket, true)?;
        }
        let size = socket.recv_buffer_size()?;
        if size > TUNED_BYTES_MIN {
            self.memory.resize(size);
        }
        Ok(())
    }

    fn may_grow(&self, request_bytes: usize) -> bool {
        let required_supply =
            if request_bytes > LONG_REQUEST_BYTES { Supply::Scarce } else { Supply::Abundant };
        let needs_large_buffer = self.has_grown() || request_bytes > SMALL_WINDOW_BYTES;
        let is_below_max = self.memory.bytes() < TUNED_BYTES_MAX;
        needs_large_buffer && is_below_max && self.memory.supply() >= required_supply
    }

    pub(super) fn has_grown(&self) -> bool {
        self.memory.bytes() > 0
    }

    /// Whether the connection should close after its response, because the buffer has grown and
    /// others now need the memory. Only closing frees the buffer, because TCP cannot take back its
    /// window.
    pub(super) fn should_close_connection(&self) -> bool {
        self.has_grown() && !self.memory.is_ample()
    }
}

/// Sets the size of the buffer, and leaves autotuning on. Before Linux 5.15 and on gVisor,
/// autotuning could not be turned on again, so this fails there and changes nothing.
fn set_size(socket: &SockRef<'_>, bytes: usize) -> io::Result<()> {
    // Test whether the option is supported by reading it. gVisor reports success for setting it,
    // although it does not support it.
    get_option(socket, libc::SOL_SOCKET, libc::SO_BUF_LOCK)?;
    // The kernel doubles the value, and turns autotuning off.
    socket.set_recv_buffer_size(bytes / 2)?;
    set_autotuning(socket, true)
}

fn set_autotuning(socket: &SockRef<'_>, is_on: bool) -> io::Result<()> {
    let locks = if is_on { 0 } else { SOCK_RCVBUF_LOCK };
    set_option(socket, libc::SOL_SOCKET, libc::SO_BUF_LOCK, locks)
}

#[expect(unsafe_code, reason = "neither socket2 nor rustix has these options")]
fn get_option(socket: &SockRef<'_>, level: c_int, name: c_int) -> io::Result<u32> {
    let mut value = 0_u32;
    let mut len = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the socket is open, and the kernel writes at most the `len` bytes of `value`.
    let result = unsafe {
        libc::getsockopt(socket.as_raw_fd(), level, name, (&raw mut value).cast(), &raw mut len)
    };
    if result == 0 { Ok(value) } else { Err(io::Error::last_os_error()) }
}

#[expect(unsafe_code, reason = "neither socket2 nor rustix has these options")]
fn set_option(socket: &SockRef<'_>, level: c_int, name: c_int, value: u32) -> io::Result<()> {
    let len = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the socket is open, and the kernel reads only the `len` bytes of `value`.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const value).cast(), len)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpListener, TcpStream};

    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::api::limits::{Budget, MemoryKind};

    #[test]
    fn a_small_buffer_does_not_clamp_the_windows_of_a_listener() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let listener = SockRef::from(&socket);
        // Linux 7.1 does this when the size is set.
        set_option(&listener, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, 16 << 10).unwrap();
        start_small(&listener).unwrap();
        assert_eq!(get_option(&listener, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP).unwrap(), 0);
        assert_eq!(get_option(&listener, libc::SOL_SOCKET, libc::SO_BUF_LOCK).unwrap(), 0);
        assert_eq!(listener.recv_buffer_size().unwrap(), RECEIVE_BUFFER_BYTES);
    }

    #[test]
    fn a_buffer_grows_only_for_a_long_request_and_only_while_the_budget_covers_it() {
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        start_small(&SockRef::from(&listener)).unwrap();
        listener.listen(1).unwrap();
        let listener = TcpListener::from(listener);
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _address) = listener.accept().unwrap();
        let socket = SockRef::from(&stream);
        let mut others = Budget::new(1 << 30).common_share(MemoryKind::Http1ReceiveBuffers);
        let mut buffer = ReceiveBuffer::new(&socket, others.empty_like()).unwrap();
        let mut receive = |len: usize| {
            std::thread::scope(|threads| {
                threads.spawn(|| (&client).write_all(&vec![0; len]).unwrap());
                let mut read = 0;
                while read < len {
                    buffer.before_read(&socket, read, true).unwrap();
                    read += (&stream).read(&mut [0; 8 << 10]).unwrap();
                    buffer.after_read(&socket).unwrap();
                }
            });
            let charged = buffer.memory.bytes();
            assert!(socket.recv_buffer_size().unwrap() <= charged.max(TUNED_BYTES_MIN));
            (charged, buffer.should_close_connection())
        };
        assert_eq!(receive(SMALL_WINDOW_BYTES), (0, false));
        others.resize(1 << 30);
        assert_eq!(receive(1 << 20), (0, false));
        // This is half of the budget for sockets.
        others.resize(64 << 20);
        assert_eq!(receive(LONG_REQUEST_BYTES), (0, false));
        assert!(matches!(receive(1 << 20), (1.., true)));
        others.resize(0);
        assert!(matches!(receive(1 << 20), (1.., false)));
    }
}
