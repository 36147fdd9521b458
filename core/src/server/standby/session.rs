//! A standby is a live copy of another cluster, its source. A `Session` is a connection to one
//! member of the source, whose cluster id and history have been verified. A task that fails
//! returns a `Failure`, and `retry.rs` decides how it continues.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::command::Follow;
use metastore_domain::role::Stop;
use metastore_domain::{Command, Fault, Rejection, Revision, Version};
use metastore_messages::mvccpb::KeyValue;
use tokio::time::{Instant, sleep};

use crate::api::standby::NEW_COPY;
use crate::api::{AS_MEMBER, Context, RequestError, Worker};
use crate::replica::Unavailable;
use crate::source::{ANY_KEY, Access, Described, PastRead, SourceClient, SourceError, Token};

/// If a member of the source takes longer than this for a read, the next member is tried. The time
/// allows for an election at the source, which takes up to 2 seconds.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Session<'w> {
    pub worker: &'w Worker,
    pub context: &'w Context,
    pub source: SourceClient,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The revision after `revision` can never be applied.
    #[error("{}", crate::api::standby::explain_stop(*.reason, *.revision))]
    Stop { revision: i64, reason: Stop },
    /// A proposal no longer applies: another proposal has changed the standby meanwhile, or this
    /// member is stopping. `retry.rs` and `follow.rs` neither count nor report this failure.
    #[error("another proposal has changed the standby meanwhile")]
    Outdated,
    /// The standby itself has failed.
    #[error("{0}")]
    Local(String),
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Rejected(Rejection::OutOfOrder)
            | RequestError::Unavailable(Unavailable::Stopping) => Self::Outdated,
            other => Self::Local(format!("the standby cannot apply a change: {other}")),
        }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Local(fault.to_string())
    }
}

/// Fails if a call to the member at `url` takes longer than `limit`.
pub(super) async fn within<T>(
    limit: Duration,
    url: &str,
    call: impl Future<Output = Result<T, SourceError>>,
) -> Result<T, SourceError> {
    tokio::time::timeout(limit, call).await.map_err(|_elapsed| no_response(url))?
}

fn no_response(url: &str) -> SourceError {
    SourceError::Unavailable(format!("the source {url} does not respond"))
}

/// The source's revision. Fails if the member takes longer than an election does.
pub(super) async fn revision_with_timeout(source: &SourceClient) -> Result<i64, SourceError> {
    within(CHECK_TIMEOUT, &source.url, source.revision()).await
}

/// Calls [`connect_without_waiting`]. If this cluster has handed over, which means that it has
/// swapped roles with its former standby, this then waits until that successor accepts writes.
pub(super) async fn connect(
    context: &Context,
    url: &str,
    token: Option<Token>,
) -> Result<SourceClient, SourceError> {
    let source = connect_without_waiting(context, url, token).await?;
    if context.replica.status.state().hand_over.is_some() {
        wait_for_successor(context, &source).await?;
    }
    Ok(source)
}

/// Calls [`connect`] with the most recent auth token. This avoids a login, which would block until
/// its timeout at a member whose disk hangs.
pub(super) async fn connect_with_last_token(
    context: &Context,
    url: &str,
) -> Result<SourceClient, SourceError> {
    let token = context.following.token.lock().clone();
    connect(context, url, token).await
}

/// Waits until the successor has stopped being this cluster's standby. Before that, it may lack
/// this cluster's last revisions and leases, and its history would appear to have diverged.
async fn wait_for_successor(context: &Context, source: &SourceClient) -> Result<(), SourceError> {
    const TIMEOUT: Duration = Duration::from_secs(5);
    const POLL_INTERVAL: Duration = Duration::from_millis(10);
    let own = context.identity.cluster_id;
    let until = Instant::now() + TIMEOUT;
    while matches!(source.describe().await?, Described::Metastore(other) if other.standby_of == own)
    {
        if Instant::now() > until {
            return Err(SourceError::Unavailable(format!(
                "this cluster and {} are each other's standby, so neither accepts writes; run \
                 `metastore-core take-over` again where it last ran",
                source.url
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Connects to `url`, and verifies that the member there belongs to the source. If `token` is
/// given, this logs in only if the source refuses the token. Unlike [`connect`], this does not wait
/// for a successor after a hand-over.
pub(super) async fn connect_without_waiting(
    context: &Context,
    url: &str,
    token: Option<Token>,
) -> Result<SourceClient, SourceError> {
    let access = Access::of(&context.settings());
    let status = &context.replica.status;
    let source = SourceClient::connect_with(url, &access, token).await?;
    source.check_supported()?;
    let expected = match status.standby() {
        Some(standby) => standby.source_cluster_id,
        // After a take-over, the former source is expected.
        None => status.state().take_over.map_or(0, |take_over| take_over.source_cluster_id),
    };
    match source.cluster_id {
        id if id == expected => Ok(source),
        id if id == context.identity.cluster_id => Err(SourceError::Refused(format!(
            "{url} is a member of this standby; list the source's URLs in METASTORE_FOLLOW"
        ))),
        id => Err(SourceError::Refused(format!(
            "{url} is a member of the cluster {id:x}, but this standby is a copy of {expected:x}; \
             correct METASTORE_FOLLOW, or, {NEW_COPY}"
        ))),
    }
}

impl<'w> Session<'w> {
    /// Connects to the member at `url`, and verifies its history.
    pub(super) async fn open(worker: &'w Worker, url: &str) -> Result<Self, Failure> {
        let source = connect_with_last_token(&worker.context, url).await?;
        let never_given_up = pending();
        Self::verify(worker, source, never_given_up).await
    }

    /// Opens a session after verifying the source's history. That needs a linearizable read of the
    /// standby, which can take seconds if the standby has no leader. The wait is abandoned when
    /// `given_up` completes, so that lease renewals can move to another URL.
    pub(super) async fn verify(
        worker: &'w Worker,
        source: SourceClient,
        given_up: impl Future<Output = ()>,
    ) -> Result<Self, Failure> {
        let context = &*worker.context;
        // This read only tests that the member responds. If its disk hangs, the reads of the
        // history would wait for the source's own timeout.
        revision_with_timeout(&source).await?;
        tokio::select! {
            biased;
            linearized = worker.linearize() => linearized?,
            () = given_up => return Err(no_response(&source.url).into()),
        }
        let session = Self { worker, context, source };
        session.verify_history().await?;
        Ok(session)
    }

    /// Verifies that the source has the same history as the standby, by reading the standby's most
    /// recently written keys from the source at the standby's revision.
    ///
    /// The cluster id and the revision do not prove that: an etcd that was restored from a backup
    /// may keep its id, and may have passed the standby's revision since.
    pub(super) async fn verify_history(&self) -> Result<(), Failure> {
        let keys = self.context.replica.reader.last_written_keys()?;
        // Even without a written key, a read shows whether the source has the standby's revision.
        let keys = if keys.is_empty() { vec![ANY_KEY] } else { keys };
        for key in keys {
            self.verify_key(key).await?;
        }
        Ok(())
    }

    async fn verify_key(&self, key: Bytes) -> Result<(), Failure> {
        let source = &self.source;
        let (version, revision) = self.context.replica.reader.get(&key)?;
        let expected = version.map(|version| key_value(key.clone(), &version));
        match source.get(key.clone(), revision).await? {
            PastRead::Read(found) if found == expected => Ok(()),
            // An empty source is not treated as diverged: its volume may only be missing for now.
            PastRead::Future if source.revision().await? == Revision::FIRST => {
                let why =
                    format!("the source {} is empty; check its data, or, {NEW_COPY}", source.url);
                Err(SourceError::Unavailable(why).into())
            }
            PastRead::Read(_) | PastRead::Future => {
                Err(Failure::Stop { revision, reason: Stop::Diverged })
            }
            PastRead::Compacted => {
                self.verify_after_compaction(key, revision, expected.as_ref()).await
            }
        }
    }

    /// Verifies a key after the source has compacted the standby's `revision`. If the next revision
    /// is not compacted, a watch can still begin there, so the key is compared at that revision.
    async fn verify_after_compaction(
        &self,
        key: Bytes,
        revision: i64,
        expected: Option<&KeyValue>,
    ) -> Result<(), Failure> {
        let stop = |reason| Err(Failure::Stop { revision, reason });
        // At an older source, that watch would miss the deletes of its first revision.
        if !self.source.keeps_compacted_deletes() {
            return stop(Stop::Compacted);
        }
        match self.source.get(key, revision + 1).await? {
            PastRead::Compacted | PastRead::Future => stop(Stop::Compacted),
            // The next revision may have deleted the key.
            PastRead::Read(None) => Ok(()),
            // The next revision has written the key, so it cannot be compared.
            PastRead::Read(Some(found)) if found.mod_revision > revision => Ok(()),
            PastRead::Read(Some(found)) if Some(&found) == expected => Ok(()),
            PastRead::Read(Some(_)) => stop(Stop::Diverged),
        }
    }

    /// The standby's newest revision.
    pub(super) fn revision(&self) -> i64 {
        self.context.replica.status.visible_revision()
    }

    /// Waits until the standby has applied `revision`. There is no timeout here: if copying fails,
    /// the session ends and drops this future.
    pub(super) async fn reach(&self, revision: i64) {
        while self.revision() < revision {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Compacts the standby at `revision`. A member that forwarded the Compact request to the
    /// source proposes the same compaction, so an error is ignored if the compaction is done
    /// anyway.
    pub(super) async fn compact(&self, revision: i64) -> Result<(), Failure> {
        let is_done = || self.context.replica.status.compacted() >= revision;
        if is_done() {
            return Ok(());
        }
        let outcome = self.propose(Follow::Compact { revision }).await;
        if is_done() { Ok(()) } else { outcome }
    }

    pub(super) async fn propose(&self, follow: Follow) -> Result<(), Failure> {
        self.worker.propose(Command::Follow(follow), AS_MEMBER).await?;
        Ok(())
    }
}

fn key_value(key: Bytes, version: &Version) -> KeyValue {
    let fields = version.fields();
    KeyValue {
        key,
        create_revision: fields.create,
        mod_revision: fields.modified,
        version: fields.version,
        value: version.value(),
        lease: fields.lease,
    }
}
