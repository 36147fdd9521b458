//! Bounds and charges the kernel's receive buffer of an HTTP/1 connection. HTTP/1 has no flow
//! control of its own, so a request that waits fills that buffer, and autotuning grows it to
//! megabytes.
//!
//! TCP cannot take back the window that it has offered in its handshake. All connections of clients
//! therefore inherit a small buffer from their listener, and those of HTTP/2 enlarge it.
//!
//! Autotuning happens during a read, so it is turned off only for that time. While it is off, the
//! kernel drops segments whose overhead exceeds the buffer, although TCP's window admitted them.

use std::ffi::c_int;
use std::io;
use std::os::fd::AsRawFd;

use socket2::SockRef;

use crate::api::limits::{RECEIVE_BUFFER_BYTES, Share, Supply};

/// Requests of up to this length do not make the kernel grow a buffer.
const SHORT_REQUEST_BYTES: usize = 4 << 10;
/// The window of a small buffer. A longer request would take a second round trip.
const SMALL_WINDOW_BYTES: usize = RECEIVE_BUFFER_BYTES / 2;
/// A longer request gains more from a large buffer than a new connection costs afterwards.
const LONG_REQUEST_BYTES: usize = 256 << 10;
/// The kernel's default size. Autotuning may never start from a smaller one, and the overhead of
/// segments alone can grow a buffer to this size.
const TUNED_BYTES_MIN: usize = 128 << 10;
/// This takes a request of the default maximum size in one round trip.
const TUNED_BYTES_MAX: usize = 3 << 20;
/// The bit of `SO_BUF_LOCK` that turns autotuning off.
const SOCK_RCVBUF_LOCK: u32 = 2;

/// Makes the buffers of a listener's connections small. To be called before it listens.
pub(super) fn start_small(listener: &SockRef<'_>) -> io::Result<()> {
    set_size(listener, RECEIVE_BUFFER_BYTES)?;
    // Since Linux 7.1, the size also clamps the window. The handshake would then choose a window
    // scale of 0, which limits a connection to 64 KiB for each round trip.
    set_option(listener, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, 0)
}

/// Gives a small buffer the size from which autotuning works.
pub(super) fn enlarge(socket: &SockRef<'_>) -> io::Result<()> {
    set_size(socket, TUNED_BYTES_MIN)?;
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, TUNED_BYTES_MIN as u32)
}

pub(super) struct ReceiveBuffer {
    /// The size of the buffer, once it has grown.
    memory: Share,
    has_only_short_requests: bool,
    is_locked: bool,
}

impl ReceiveBuffer {
    /// `memory` is an empty share of the kind `Sockets`. This fails where [`set_size`] does.
    pub(super) fn limit(socket: &SockRef<'_>, memory: Share) -> io::Result<Self> {
        // Autotuning was on during the TLS handshake.
        set_size(socket, RECEIVE_BUFFER_BYTES)?;
        Ok(Self { memory, has_only_short_requests: true, is_locked: false })
    }

    /// `request_bytes` have been read of the request. `is_wanted` says whether the rest may take
    /// memory to arrive sooner.
    pub(super) fn before_read(
        &mut self,
        socket: &SockRef<'_>,
        request_bytes: usize,
        is_wanted: bool,
    ) -> io::Result<()> {
        self.has_only_short_requests &= request_bytes <= SHORT_REQUEST_BYTES;
        if self.has_only_short_requests {
            return Ok(());
        }
        self.is_locked = !(is_wanted && self.may_grow(request_bytes));
        if self.is_locked {
            return set_autotuning(socket, false);
        }
        if !self.has_grown() {
            enlarge(socket)?;
            self.memory.resize(TUNED_BYTES_MIN);
        }
        Ok(())
    }

    pub(super) fn after_read(&mut self, socket: &SockRef<'_>) -> io::Result<()> {
        if self.has_only_short_requests {
            return Ok(());
        }
        if self.is_locked {
            set_autotuning(socket, true)?;
        }
        let size = socket.recv_buffer_size()?;
        if size > TUNED_BYTES_MIN {
            self.memory.resize(size);
        }
        Ok(())
    }

    fn may_grow(&self, request_bytes: usize) -> bool {
        let least =
            if request_bytes > LONG_REQUEST_BYTES { Supply::Scarce } else { Supply::Abundant };
        (self.has_grown() || request_bytes > SMALL_WINDOW_BYTES)
            && self.memory.bytes() < TUNED_BYTES_MAX
            && self.memory.supply() >= least
    }

    pub(super) fn has_grown(&self) -> bool {
        self.memory.bytes() > 0
    }

    /// Whether the connection should end after its response. Nothing else frees the buffer, because
    /// TCP cannot take back its window.
    pub(super) fn is_needed(&self) -> bool {
        self.has_grown() && !self.memory.is_ample()
    }
}

/// Fails and changes nothing before Linux 5.15 and on gVisor, where autotuning could not be turned
/// on again.
fn set_size(socket: &SockRef<'_>, bytes: usize) -> io::Result<()> {
    // gVisor reports success when this option is set, but not when it is read.
    option(socket, libc::SOL_SOCKET, libc::SO_BUF_LOCK)?;
    // The kernel doubles the value, and turns autotuning off.
    socket.set_recv_buffer_size(bytes / 2)?;
    set_autotuning(socket, true)
}

fn set_autotuning(socket: &SockRef<'_>, is_on: bool) -> io::Result<()> {
    let locks = if is_on { 0 } else { SOCK_RCVBUF_LOCK };
    set_option(socket, libc::SOL_SOCKET, libc::SO_BUF_LOCK, locks)
}

#[expect(unsafe_code, reason = "neither socket2 nor rustix has these options")]
fn option(socket: &SockRef<'_>, level: c_int, name: c_int) -> io::Result<u32> {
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
    use crate::api::limits::{Budget, Held};

    #[test]
    fn a_small_buffer_does_not_clamp_the_windows_of_a_listener() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let listener = SockRef::from(&socket);
        // Linux 7.1 does this when the size is set.
        set_option(&listener, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, 16 << 10).unwrap();
        start_small(&listener).unwrap();
        assert_eq!(option(&listener, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP).unwrap(), 0);
        assert_eq!(option(&listener, libc::SOL_SOCKET, libc::SO_BUF_LOCK).unwrap(), 0);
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
        let mut others = Budget::new(1 << 30).common_share(Held::Sockets);
        let mut buffer = ReceiveBuffer::limit(&socket, others.another()).unwrap();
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
            (charged, buffer.is_needed())
        };
        assert_eq!(receive(SMALL_WINDOW_BYTES), (0, false));
        others.resize(1 << 30);
        assert_eq!(receive(1 << 20), (0, false));
        // This is half of the kind's limit.
        others.resize(64 << 20);
        assert_eq!(receive(LONG_REQUEST_BYTES), (0, false));
        assert!(matches!(receive(1 << 20), (1.., true)));
        others.resize(0);
        assert!(matches!(receive(1 << 20), (1.., false)));
    }
}
