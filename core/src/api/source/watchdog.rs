//! Closes the connection to a member that hangs, which ends every call and stream on it.
//!
//! HTTP/2's pings are too slow for this: etcd closes a connection that pings more often than every
//! 5 seconds. So the watchdog makes a call when the connection is quiet. Any byte counts as a sign
//! of life, so neither a slow call nor a long download is mistaken for a hang.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use metastore_messages::health::HealthCheckRequest;
use metastore_messages::health::health_client::HealthClient;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::Status;
use tonic::transport::Channel;

use crate::tls::Connection;

/// The watchdog makes its call after this time without a byte.
const QUIET: Duration = Duration::from_secs(1);
/// A member hangs if it then sends nothing for this time.
pub(super) const HANG_TIMEOUT: Duration = Duration::from_secs(3);
/// Time is counted in ticks, so that a pause of this process closes nothing.
const TICK: Duration = Duration::from_millis(250);

/// It stops when it is dropped.
#[derive(Debug)]
pub(super) struct Watchdog {
    _task: JoinSet<()>,
}

/// What the watchdog and its connection share.
#[derive(Debug, Default)]
pub(super) struct Activity {
    has_read: AtomicBool,
    is_closed: AtomicBool,
    /// The task that reads and writes the connection.
    waker: AtomicWaker,
}

pub(super) struct Monitored {
    pub connection: Connection,
    pub activity: Arc<Activity>,
}

impl Watchdog {
    pub(super) fn start(channel: Channel, activity: Arc<Activity>) -> Self {
        Self { _task: JoinSet::from_iter([run(channel, activity)]) }
    }
}

async fn run(channel: Channel, activity: Arc<Activity>) {
    let mut silence = Duration::ZERO;
    let mut probes = JoinSet::new();
    while silence < QUIET + HANG_TIMEOUT {
        sleep(TICK).await;
        let has_read = activity.has_read.swap(false, Ordering::Relaxed);
        silence = if has_read { Duration::ZERO } else { silence + TICK };
        if silence == QUIET {
            probes.shutdown().await;
            probes.spawn(probe(channel.clone()));
        }
    }
    activity.is_closed.store(true, Ordering::SeqCst);
    activity.waker.wake();
}

/// A call that requires neither a login nor a quorum.
pub(super) async fn probe(channel: Channel) -> Result<(), Status> {
    HealthClient::new(channel).check(HealthCheckRequest::default()).await.map(drop)
}

impl Monitored {
    fn open(&mut self, context: &Context<'_>) -> io::Result<Pin<&mut Connection>> {
        self.activity.waker.register(context.waker());
        if self.activity.is_closed.load(Ordering::SeqCst) {
            return Err(ErrorKind::TimedOut.into());
        }
        Ok(Pin::new(&mut self.connection))
    }
}

impl AsyncRead for Monitored {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.open(context)?.poll_read(context, buffer))?;
        self.activity.has_read.store(true, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Monitored {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.open(context)?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(context)?.poll_shutdown(context)
    }
}
