//! Takes the connections of a socket with TLS from their first byte to their first request.
//!
//! A connection passes three stages: until its whole hello has come, until its handshake is
//! finished, and until its first request. Each stage has a bound, and one more connection closes
//! the oldest. An honest caller passes the first two within a few round trips, so those that stall
//! cannot keep it out. The third has no time limit, because pools connect before they have work.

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
/// Read as a frame of HTTP/2 this is no SETTINGS, so a client of gRPC sends no request.
const USE_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Connection: close\r\nContent-Length: 45\r\n\r\nThis port serves only TLS: use https:// URLs\n";
/// What a refused caller may still send, and for how long, before the socket is closed.
const LINGER_BYTES: u64 = 64 << 10;
const LINGER: Duration = Duration::from_secs(1);

pub(crate) struct Handshakes {
    pub port: Arc<Port>,
    before_hello: Stage,
    after_hello: Stage,
    before_request: Stage,
    log: LogThrottle,
}

enum Opening {
    Plain(Socket),
    Tls(Box<StartHandshake<Socket>>),
}

impl Handshakes {
    /// `stage_max`: connections in each stage.
    pub(crate) fn new(port: Arc<Port>, stage_max: usize) -> Self {
        let stage = || Stage::new(stage_max);
        let before_hello = stage();
        let after_hello = stage();
        let before_request = stage();
        Self { port, before_hello, after_hello, before_request, log: LogThrottle::default() }
    }

    /// The connection, ready to move to another thread, and whether it speaks HTTP/2. `None`: it
    /// has ended.
    pub(crate) async fn take(
        &self,
        socket: Socket,
        allows_plain: bool,
    ) -> Option<(Connection, bool)> {
        let address = socket.address();
        let until = Instant::now() + Port::HANDSHAKE_TIMEOUT;
        let fail = |error: &io::Error| self.fail(address, error);
        let opening = self.before_hello.pass(until, open(socket, allows_plain, &fail)).await;
        let opening = match opening {
            Ok(opening) => opening?,
            Err(error) => {
                fail(&error);
                return None;
            }
        };

        let mut has_failed = false;
        let handshake = async {
            match opening {
                Opening::Plain(socket) => Some(Connection::plain(socket)),
                Opening::Tls(hello) => match self.port.accept(*hello).await {
                    Ok(connection) => Some(connection),
                    Err((error, socket)) => {
                        fail(&error);
                        has_failed = true;
                        linger(socket?).await;
                        None
                    }
                },
            }
        };
        let secured = self.after_hello.pass(until, handshake).await;
        let mut connection = match secured {
            Ok(connection) => connection?,
            // The time may end while a connection lingers whose failure is already counted.
            Err(_) if has_failed => return None,
            Err(error) => {
                fail(&error);
                return None;
            }
        };

        // A caller that has finished its handshake and sends no request has not failed in it.
        let is_http2 = self.before_request.hold(connection.is_http2()).await?.ok()?;
        connection.detach().ok()?;
        Some((connection, is_http2))
    }

    fn fail(&self, address: std::net::SocketAddr, error: &io::Error) {
        self.port.handshake_failures.fetch_add(1, Ordering::Relaxed);
        if let Some(unlogged) = self.log.allow(clock::monotonic_ms()) {
            let port = self.port.side.name();
            let reason = tls::reason(error);
            tracing::warn!(port, %address, reason, unlogged, "a TLS handshake has failed");
        }
    }
}

/// Reads the caller's hello. A caller that leaves without a byte has not failed: kube-apiserver and
/// load balancers test the port that way.
async fn open(
    mut socket: Socket,
    allows_plain: bool,
    fail: &impl Fn(&io::Error),
) -> Option<Opening> {
    let Ok(Some(first_byte)) = socket.peek().await else { return None };
    if first_byte == HANDSHAKE {
        socket.expect_hello();
        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await;
        return match hello {
            Ok(hello) => Some(Opening::Tls(Box::new(hello))),
            Err(error) => {
                fail(&error);
                None
            }
        };
    }
    if allows_plain {
        return Some(Opening::Plain(socket));
    }
    fail(&io::Error::other("it sends plain text to a port that serves only TLS"));
    socket.write_all(USE_TLS).await.ok()?;
    linger(socket).await;
    None
}

/// Closing a socket with unread bytes resets it, and the caller may lose the reason that was sent.
async fn linger(mut socket: Socket) {
    let drain = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };
    drop(timeout(LINGER, drain).await);
}

/// A bounded set of connections, in which one more closes the oldest.
pub(super) struct Stage {
    max: usize,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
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

    /// Does the work. `None`: newer connections need the place.
    pub(super) async fn hold<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (sender, displaced) = oneshot::channel();
        let _place = self.enter(sender);
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = displaced => None,
        }
    }

    /// Does the work, unless the time is over or newer connections need the place.
    async fn pass<T>(&self, until: Instant, work: impl Future<Output = T>) -> io::Result<T> {
        let done = self.hold(timeout_at(until, work)).await;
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
        let until = Instant::now() + Port::HANDSHAKE_TIMEOUT;
        let silent = || stage.pass(until, pending::<()>());
        let (oldest, older, honest) = tokio::join!(silent(), silent(), stage.pass(until, async {}));
        assert_eq!(oldest.unwrap_err().kind(), ErrorKind::Other);
        assert_eq!(older.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(honest.is_ok() && stage.waiting.lock().places.is_empty());
    }
}
