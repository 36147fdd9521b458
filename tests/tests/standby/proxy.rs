//! Stands between a standby and a member of its source, and holds a chosen call.

use std::sync::Arc;

use metastore_tests::client::Client;
use metastore_tests::cluster::LIMIT;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{RwLock, RwLockWriteGuard, oneshot, watch};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tower::ServiceExt;

/// Whether a call is held before the source gets it, or after the source has executed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    Before,
    After,
}

/// One proxy for each member of the source.
pub(crate) struct Proxies {
    pub(crate) urls: String,
    trap: Arc<Traps>,
    /// While this is locked for writing, all calls of Range wait.
    ranges: Arc<RwLock<()>>,
    _servers: JoinSet<()>,
}

struct Trap {
    method: &'static str,
    when: When,
    /// Matching calls that pass first.
    passing: usize,
    sprung: oneshot::Sender<Held>,
    /// Until the held call is resolved, the standby's repetitions of it wait too.
    holds_repeats: bool,
}

#[derive(Default)]
struct Traps {
    set: Mutex<Option<Trap>>,
    /// The method whose repetitions wait, until the sender is dropped.
    repeats: Mutex<Option<(&'static str, watch::Receiver<()>)>>,
}

/// A call that is held. Dropping this resets its stream.
pub(crate) struct Held {
    resolved: oneshot::Sender<Option<Status>>,
    _repeats: watch::Sender<()>,
}

impl Held {
    /// The standby may have given up a change of members meanwhile.
    pub(crate) fn release(self) {
        drop(self.resolved.send(None));
    }

    /// Responds with an error of the proxy's own.
    pub(crate) fn fail(self, error: Status) {
        self.resolved.send(Some(error)).unwrap();
    }
}

impl Proxies {
    pub(crate) async fn start(members: &[String]) -> Self {
        let (trap, mut servers, mut urls) = (Arc::default(), JoinSet::new(), Vec::new());
        let ranges = Arc::<RwLock<()>>::default();
        for member in members {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            urls.push(format!("http://{}", listener.local_addr().unwrap()));
            let (channel, trap) = (Client::new(member).channel(), Arc::clone(&trap));
            let ranges = Arc::clone(&ranges);
            let service = tower::service_fn(move |request: http::Request<Body>| {
                let (channel, trap, ranges) =
                    (channel.clone(), Arc::clone(&trap), Arc::clone(&ranges));
                async move {
                    let path = request.uri().path().to_owned();
                    if path.ends_with("/Range") {
                        drop(ranges.read().await);
                    }
                    if let Some(error) = pass(&trap, &path, When::Before).await? {
                        return Ok(error.into_http());
                    }
                    let response = channel.oneshot(request).await.map_err(|_failed| Reset)?;
                    let error = pass(&trap, &path, When::After).await?;
                    Ok::<_, Reset>(error.map_or(response, Status::into_http))
                }
            });
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            servers.spawn(async move {
                Server::builder().serve_with_incoming(service, incoming).await.unwrap();
            });
        }
        Self { urls: urls.join(","), trap, ranges, _servers: servers }
    }

    /// Holds all reads of keys until the result is dropped.
    pub(crate) async fn hold_ranges(&self) -> RwLockWriteGuard<'_, ()> {
        self.ranges.write().await
    }

    /// Holds the call of `method` that follows `passing` others. The future returns when it has.
    pub(crate) fn hold(
        &self,
        when: When,
        method: &'static str,
        passing: usize,
    ) -> impl Future<Output = Held> + use<> {
        self.set_trap(when, method, passing, method.starts_with("Member"))
    }

    /// Holds the next change of members before the source gets it, and lets a repetition pass.
    pub(crate) fn hold_once(&self, method: &'static str) -> impl Future<Output = Held> + use<> {
        self.set_trap(When::Before, method, 0, false)
    }

    fn set_trap(
        &self,
        when: When,
        method: &'static str,
        passing: usize,
        holds_repeats: bool,
    ) -> impl Future<Output = Held> + use<> {
        let (sprung, held) = oneshot::channel();
        *self.trap.set.lock() = Some(Trap { method, when, passing, sprung, holds_repeats });
        async move { tokio::time::timeout(LIMIT, held).await.expect(method).unwrap() }
    }
}

#[derive(Debug)]
struct Reset;

impl std::fmt::Display for Reset {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the proxy resets the stream")
    }
}

impl std::error::Error for Reset {}

async fn pass(traps: &Traps, path: &str, when: When) -> Result<Option<Status>, Reset> {
    let called = path.rsplit('/').next();
    let repeats = traps.repeats.lock().clone();
    if let Some((_, mut repeats)) = repeats.filter(|it| Some(it.0) == called) {
        let _is_resolved = repeats.changed().await;
    }
    let sprung = traps.set.lock().take_if(|it| {
        let matches = it.when == when && called == Some(it.method);
        let is_due = matches && it.passing == 0;
        it.passing -= usize::from(matches && !is_due);
        is_due
    });
    let Some(Trap { sprung, method, holds_repeats, .. }) = sprung else { return Ok(None) };
    let (resolved, resolution) = oneshot::channel();
    let (repeats, waiting) = watch::channel(());
    *traps.repeats.lock() = holds_repeats.then_some((method, waiting));
    drop(sprung.send(Held { resolved, _repeats: repeats }));
    resolution.await.map_err(|_dropped| Reset)
}
