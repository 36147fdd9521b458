//! Stands between a standby and a member of its source, and holds a chosen call.

use std::sync::Arc;

use http_body_util::{BodyExt, Full};
use metastore_tests::client::Client;
use metastore_tests::cluster::LIMIT;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{OwnedMutexGuard, RwLock, RwLockWriteGuard, oneshot};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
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
    holds_members: bool,
}

#[derive(Default)]
struct Traps {
    set: Mutex<Option<Trap>>,
    /// Locked while a change of members is held, so that the standby neither repeats it nor sees
    /// the members meanwhile.
    members: Arc<tokio::sync::Mutex<()>>,
}

/// A call that is held. Dropping this resets its stream.
pub(crate) struct Held(oneshot::Sender<Option<Status>>);

impl Held {
    pub(crate) fn release(self) {
        self.0.send(None).unwrap();
    }

    /// Responds with an error of the proxy's own.
    pub(crate) fn fail(self, error: Status) {
        self.0.send(Some(error)).unwrap();
    }
}

impl Proxies {
    pub(crate) async fn start(members: &[String]) -> Self {
        let trap = Arc::<Traps>::default();
        let mut servers = JoinSet::new();
        let mut urls = Vec::new();
        let ranges = Arc::<RwLock<()>>::default();
        for member in members {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            urls.push(format!("http://{}", listener.local_addr().unwrap()));
            let channel = Client::new(member).channel();
            let trap = Arc::clone(&trap);
            let ranges = Arc::clone(&ranges);
            let service = tower::service_fn(move |request: http::Request<Body>| {
                let channel = channel.clone();
                let trap = Arc::clone(&trap);
                let ranges = Arc::clone(&ranges);
                async move {
                    if request.uri().path().ends_with("/Range") {
                        drop(ranges.read().await);
                    }
                    if !request.uri().path().contains("/Member") {
                        return relay(trap, channel, request).await;
                    }
                    drop(trap.members.lock().await);
                    // Like a late packet, it arrives even if the standby has given it up.
                    let (head, body) = request.into_parts();
                    let body = Full::new(body.collect().await.map_err(|_failed| Reset)?.to_bytes());
                    let request = http::Request::from_parts(head, Body::new(body));
                    tokio::spawn(relay(trap, channel, request)).await.unwrap_or(Err(Reset))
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
        holds_members: bool,
    ) -> impl Future<Output = Held> + use<> {
        let (sprung, held) = oneshot::channel();
        *self.trap.set.lock() = Some(Trap { method, when, passing, sprung, holds_members });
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

async fn relay(
    traps: Arc<Traps>,
    channel: Channel,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Reset> {
    let path = request.uri().path().to_owned();
    let mut members = None;
    if let Some(error) = pass(&traps, &path, When::Before, &mut members).await? {
        return Ok(error.into_http());
    }
    let response = channel.oneshot(request).await.map_err(|_failed| Reset)?;
    let error = pass(&traps, &path, When::After, &mut members).await?;
    Ok(error.map_or(response, Status::into_http))
}

async fn pass(
    traps: &Traps,
    path: &str,
    when: When,
    members: &mut Option<OwnedMutexGuard<()>>,
) -> Result<Option<Status>, Reset> {
    let sprung = traps.set.lock().take_if(|trap| {
        let matches = trap.when == when && path.rsplit('/').next() == Some(trap.method);
        let is_due = matches && trap.passing == 0;
        trap.passing -= usize::from(matches && !is_due);
        is_due
    });
    let Some(Trap { sprung, holds_members, .. }) = sprung else { return Ok(None) };
    if holds_members && members.is_none() {
        *members = Some(Arc::clone(&traps.members).lock_owned().await);
    }
    let (release, released) = oneshot::channel();
    drop(sprung.send(Held(release)));
    released.await.map_err(|_dropped| Reset)
}
