//! Limits for peer connections that have not finished the handshake in which a member introduces
//! itself. This is not the handshake of TLS.
//!
//! Any program that reaches the peer port can connect to it. Until its handshake, a connection is
//! *pending*, and may send only 32 KiB. At most 64 connections are pending; one more closes the
//! oldest. Members finish the handshake within a round trip, so a flood of connections does not
//! lock them out.

use std::collections::VecDeque;
use std::io::{Error, ErrorKind};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use crate::tls::Connection;

const PENDING_MAX: usize = 64;
/// The bytes that a pending connection may send. This is enough for a ping, for a request to join,
/// or for a handshake with the packets that share its HTTP/2 frame of up to 16 KiB.
const BYTES_MAX: usize = 32 << 10;

/// The pending connections, the oldest first.
#[derive(Debug, Default)]
pub struct PendingConnections(Mutex<VecDeque<Arc<Caller>>>);

/// One incoming connection.
#[derive(Debug)]
pub struct Caller {
    pub address: IpAddr,
    state: Mutex<State>,
    pending: Arc<PendingConnections>,
}

#[derive(Debug)]
struct State {
    allowance: Allowance,
    is_closed: bool,
    /// The task that reads from the connection.
    reader: Option<Waker>,
}

/// How much a connection may still send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Allowance {
    /// The connection is pending.
    Bytes(usize),
    /// The connection has finished the handshake.
    Unlimited,
}

/// A guard that marks a connection as a member's. Dropping it makes the connection pending again.
#[derive(Debug)]
pub struct Handshaken(Arc<Caller>);

impl PendingConnections {
    /// Registers a new connection as pending, and wraps it so that its reads are limited.
    pub fn accept(self: &Arc<Self>, stream: Connection) -> CallerStream {
        let allowance = Allowance::Bytes(BYTES_MAX);
        let state = State { allowance, is_closed: false, reader: None };
        let address = stream.address().ip();
        let pending = Arc::clone(self);
        let caller = Arc::new(Caller { address, state: Mutex::new(state), pending });
        self.add(&caller);
        CallerStream { stream, caller }
    }

    /// Makes `caller` pending, and closes the oldest pending connection if there are too many.
    fn add(&self, caller: &Arc<Caller>) {
        caller.state.lock().allowance = Allowance::Bytes(BYTES_MAX);
        let mut pending = self.0.lock();
        // Forget the connections that have finished the handshake or are closed.
        pending.retain(|connection| {
            let state = connection.state.lock();
            state.allowance != Allowance::Unlimited && !state.is_closed
        });
        pending.push_back(Arc::clone(caller));
        if pending.len() > PENDING_MAX
            && let Some(oldest) = pending.pop_front()
        {
            oldest.update_and_wake(|state| state.is_closed = true);
        }
    }
}

impl Caller {
    /// Lifts the limits, because the caller has been accepted as a member.
    pub fn complete_handshake(self: &Arc<Self>) -> Handshaken {
        self.update_and_wake(|state| state.allowance = Allowance::Unlimited);
        Handshaken(Arc::clone(self))
    }

    pub fn has_handshake(&self) -> bool {
        self.state.lock().allowance == Allowance::Unlimited
    }

    /// Changes the state, and wakes the reading task so that it notices the change.
    fn update_and_wake(&self, update: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        update(&mut state);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Ready when the caller may send more.
    fn poll_allowed(&self, context: &Context<'_>) -> Poll<Result<(), Error>> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        if !state.reader.as_ref().is_some_and(|reader| reader.will_wake(context.waker())) {
            state.reader = Some(context.waker().clone());
        }
        if state.allowance == Allowance::Bytes(0) { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    fn charge_bytes(&self, bytes: usize) {
        if let Allowance::Bytes(left) = &mut self.state.lock().allowance {
            *left = left.saturating_sub(bytes);
        }
    }
}

impl Drop for Handshaken {
    fn drop(&mut self) {
        let Self(caller) = &*self;
        caller.pending.add(caller);
    }
}

/// A connection that stops reading when its caller has used up the limit for pending connections.
#[derive(Debug)]
pub struct CallerStream {
    stream: Connection,
    caller: Arc<Caller>,
}

impl Drop for CallerStream {
    fn drop(&mut self) {
        self.caller.state.lock().is_closed = true;
    }
}

impl Connected for CallerStream {
    type ConnectInfo = Arc<Caller>;

    fn connect_info(&self) -> Arc<Caller> {
        Arc::clone(&self.caller)
    }
}

impl AsyncRead for CallerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<(), Error>> {
        ready!(self.caller.poll_allowed(context))?;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.caller.charge_bytes(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for CallerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize, Error>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Error>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[std::io::IoSlice<'_>],
    ) -> Poll<Result<usize, Error>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{Duration, timeout};

    use super::*;
    use crate::tls::Socket;

    async fn connected(
        listener: &TcpListener,
        pending: &Arc<PendingConnections>,
    ) -> (TcpStream, CallerStream) {
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, address) = listener.accept().await.unwrap();
        (client, pending.accept(Connection::plain(Socket::new(stream, address))))
    }

    #[tokio::test]
    async fn a_connection_may_send_little_before_its_handshake() {
        let pending = Arc::<PendingConnections>::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (mut client, mut served) = connected(&listener, &pending).await;
        client.write_all(&[7; 3 * BYTES_MAX]).await.unwrap();
        let mut read = vec![0; BYTES_MAX];
        served.read_exact(&mut read).await.unwrap();
        let more = timeout(Duration::from_millis(50), served.read_exact(&mut read)).await;
        assert!(more.is_err(), "it may not send more");
        let handshake = served.caller.complete_handshake();
        served.read_exact(&mut read).await.unwrap();
        drop(handshake);
        assert!(!served.caller.has_handshake());
    }

    #[tokio::test]
    async fn many_pending_connections_close_the_oldest_and_no_member() {
        let pending = Arc::<PendingConnections>::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_member, member) = connected(&listener, &pending).await;
        let _handshake = member.caller.complete_handshake();
        let mut all = Vec::new();
        for _ in 0..=PENDING_MAX {
            all.push(connected(&listener, &pending).await);
        }
        let closed = all.iter().map(|(_, served)| served.caller.state.lock().is_closed);
        assert_eq!(closed.clone().filter(|is_closed| *is_closed).count(), 1);
        assert!(closed.take(1).all(|is_closed| is_closed), "the oldest one");
        assert!(!member.caller.state.lock().is_closed);
        assert!(all[0].1.read_u8().await.is_err());
    }
}
