//! Handles a connection to a TLS port from its first byte to its first request.
//!
//! A connection passes three stages: it waits for the complete ClientHello, for the end of the
//! handshake, and for the first request. Each stage holds a limited number of connections, and if
//! it is full, a new connection closes the oldest one. A normal client passes the first two stages
//! within a few round trips, so stalled connections cannot keep it out. The third stage has no
//! timeout, because connection pools connect before they have work.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use crate::clock;
use crate::log_throttle::LogThrottle;
use crate::tls::{self, Connection, Port, Socket};

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;
/// The response to plain text. A gRPC client expects a SETTINGS frame instead, so it fails without
/// sending a request.
const USE_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Connection: close\r\nContent-Length: 45\r\n\r\nThis port serves only TLS: use https:// URLs\n";
/// How much a refused client may still send before its socket is closed.
const LINGER_BYTES: u64 = 64 << 10;
/// How long a refused client may still send before its socket is closed.
const LINGER: Duration = Duration::from_secs(1);

pub(crate) struct Handshakes {
    pub port: Arc<Port>,
    before_hello: Stage,
    after_hello: Stage,
    before_request: Stage,
    log: LogThrottle,
}

/// How a client has begun its connection: in plain text, or with a ClientHello.
enum Opening {
    Plain(Socket),
    Tls(Box<StartHandshake<Socket>>),
}

/// A connection on which the first request has begun. It can move to another thread.
pub(crate) struct Established {
    pub connection: Connection,
    pub is_http2: bool,
}

impl Handshakes {
    /// `stage_max` is the maximum number of connections in each stage.
    pub(crate) fn new(port: Arc<Port>, stage_max: usize) -> Self {
        let stage = || Stage::new(stage_max);
        let before_hello = stage();
        let after_hello = stage();
        let before_request = stage();
        Self { port, before_hello, after_hello, before_request, log: LogThrottle::default() }
    }

    /// Takes a connection through the three stages. Returns `None` if it has failed or was closed.
    pub(crate) async fn establish(
        &self,
        socket: Socket,
        allows_plain: bool,
    ) -> Option<Established> {
        let address = socket.address();
        let deadline = Instant::now() + Port::HANDSHAKE_TIMEOUT;
        let record_failure = |error: &io::Error| self.record_failure(address, error);
        let opening = self
            .before_hello
            .hold_until(deadline, read_opening(socket, allows_plain, &record_failure))
            .await;
        let opening = match opening {
            Ok(Some(opening)) => opening,
            // The client has left, or `read_opening` has recorded the failure.
            Ok(None) => return None,
            Err(displaced_or_late) => {
                record_failure(&displaced_or_late);
                return None;
            }
        };
        let mut connection = self.finish_handshake(opening, deadline, &record_failure).await?;

        // A client that finishes its handshake and then sends no request does not count as a failed
        // handshake.
        let first_read = self.before_request.hold(connection.is_http2()).await?;
        let is_http2 = first_read.ok()?;
        // The connection leaves this thread's runtime, so that another thread can serve it.
        connection.detach().ok()?;
        Some(Established { connection, is_http2 })
    }

    /// Takes a connection through the second stage. Records a failure at most once.
    async fn finish_handshake(
        &self,
        opening: Opening,
        deadline: Instant,
        record_failure: &impl Fn(&io::Error),
    ) -> Option<Connection> {
        // The stage can cancel `handshake` during `linger`, when the failure is already recorded. A
        // cancelled future has no result, so this flag is kept outside it.
        let mut is_failure_recorded = false;
        let handshake = async {
            let hello = match opening {
                Opening::Plain(socket) => return Some(Connection::plain(socket)),
                Opening::Tls(hello) => hello,
            };
            match self.port.accept(*hello).await {
                Ok(connection) => Some(connection),
                Err((error, socket)) => {
                    record_failure(&error);
                    is_failure_recorded = true;
                    if let Some(socket) = socket {
                        linger(socket).await;
                    }
                    None
                }
            }
        };
        let outcome = self.after_hello.hold_until(deadline, handshake).await;
        match outcome {
            Ok(connection) => connection,
            Err(displaced_or_late) => {
                if !is_failure_recorded {
                    record_failure(&displaced_or_late);
                }
                None
            }
        }
    }

    fn record_failure(&self, address: std::net::SocketAddr, error: &io::Error) {
        self.port.handshake_failures.fetch_add(1, Ordering::Relaxed);
        if let Some(unlogged) = self.log.allow(clock::monotonic_ms()) {
            let port = self.port.side.name();
            let reason = tls::reason(error);
            tracing::warn!(port, %address, reason, unlogged, "a TLS handshake has failed");
        }
    }
}

/// Reads the ClientHello, or recognises plain text. A client that disconnects without sending a
/// byte does not count as a failure, because kube-apiserver and load balancers test the port that
/// way.
async fn read_opening(
    mut socket: Socket,
    allows_plain: bool,
    record_failure: &impl Fn(&io::Error),
) -> Option<Opening> {
    let Ok(Some(first_byte)) = socket.peek().await else { return None };
    if first_byte == HANDSHAKE {
        socket.expect_hello();
        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await;
        return match hello {
            Ok(hello) => Some(Opening::Tls(Box::new(hello))),
            Err(error) => {
                record_failure(&error);
                None
            }
        };
    }
    if allows_plain {
        return Some(Opening::Plain(socket));
    }
    record_failure(&io::Error::other("it sends plain text to a port that serves only TLS"));
    socket.write_all(USE_TLS).await.ok()?;
    linger(socket).await;
    None
}

/// Discards the client's input for a short time, and then closes the socket. Closing a socket with
/// unread bytes resets it, and the client could lose the error that was sent.
async fn linger(mut socket: Socket) {
    let drain = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };
    drop(timeout(LINGER, drain).await);
}

/// A bounded set of connections. If it is full, a new connection displaces the oldest one.
pub(super) struct Stage {
    max: usize,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// The number of connections that have ever entered, which numbers their places.
    entered: u64,
    /// The oldest first. Dropping a sender closes its connection.
    places: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Frees a place in a stage when it is dropped.
struct Place<'s> {
    stage: &'s Stage,
    number: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.stage.waiting.lock().places.remove(&self.number);
    }
}

impl Stage {
    pub(super) fn new(max: usize) -> Self {
        Self { max: max.max(1), waiting: Mutex::default() }
    }

    fn enter(&self, sender: oneshot::Sender<()>) -> Place<'_> {
        let mut waiting = self.waiting.lock();
        if waiting.places.len() >= self.max {
            waiting.places.pop_first();
        }
        waiting.entered += 1;
        let number = waiting.entered;
        waiting.places.insert(number, sender);
        Place { stage: self, number }
    }

    /// Runs `work` while it occupies a place in this stage. Returns `None` if a newer connection
    /// takes the place first.
    pub(super) async fn hold<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (sender, displaced) = oneshot::channel();
        let _place = self.enter(sender);
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = displaced => None,
        }
    }

    /// Like [`Self::hold`], but returns an error if the place is lost or `deadline` passes.
    async fn hold_until<T>(
        &self,
        deadline: Instant,
        work: impl Future<Output = T>,
    ) -> io::Result<T> {
        let done = self.hold(timeout_at(deadline, work)).await;
        let done =
            done.ok_or_else(|| io::Error::other("it was the oldest of too many handshakes"))?;
        done.map_err(|_late| {
            io::Error::new(ErrorKind::TimedOut, "it has not finished its handshake within 10 s")
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[test]
    fn the_sentence_for_plain_text_has_its_length() {
        let (head, body) = str::from_utf8(USE_TLS).unwrap().split_once("\r\n\r\n").unwrap();
        assert!(head.ends_with(&format!("Content-Length: {}", body.len())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_newer_connection_displaces_the_oldest_and_the_others_time_out() {
        let stage = Stage { max: 2, waiting: Mutex::default() };
        let deadline = Instant::now() + Port::HANDSHAKE_TIMEOUT;
        let silent = || stage.hold_until(deadline, pending::<()>());
        let (oldest, older, honest) =
            tokio::join!(silent(), silent(), stage.hold_until(deadline, async {}));
        assert_eq!(oldest.unwrap_err().kind(), ErrorKind::Other);
        assert_eq!(older.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(honest.is_ok() && stage.waiting.lock().places.is_empty());
    }
}
