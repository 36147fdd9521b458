//! One connection to a member of the source, whose identity and history were verified.

use bytes::Bytes;
use metastore_domain::command::Follow;
use metastore_domain::standby::Stop;
use metastore_domain::{Command, Fault, Version};
use metastore_messages::mvccpb::KeyValue;
use tonic::Status;

use crate::api::source::{ANY_KEY, Access, Past, SourceClient, SourceError};
use crate::api::standby::NEW_COPY;
use crate::api::{Context, Worker, status};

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
    #[error("{}", crate::api::standby::stopped(*.reason, *.revision))]
    Stop { revision: i64, reason: Stop },
    /// An earlier proposal, or one of another leader, has changed the standby meanwhile.
    #[error("another proposal has changed the standby meanwhile")]
    Outdated,
    #[error("{0}")]
    Local(String),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        match status.message() {
            text if text == status::OUT_OF_ORDER.text => Self::Outdated,
            // The thread ends in a moment.
            text if text == status::STOPPED.text => Self::Outdated,
            text => Self::Local(format!("the standby cannot apply a change: {text}")),
        }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Local(fault.to_string())
    }
}

/// Connects to a member of the cluster that this one is a copy of.
pub(super) async fn connect(context: &Context, url: &str) -> Result<SourceClient, SourceError> {
    let access = Access::of(&context.settings());
    let source = SourceClient::connect(url, &access).await?;
    let expected = context.replica.status.standby().map_or(0, |it| it.source_cluster_id);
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
    pub(super) async fn open(worker: &'w Worker, url: &str) -> Result<Self, Failure> {
        let context = &*worker.context;
        let session = Self { worker, context, source: connect(context, url).await? };
        worker.linearize().await?;
        session.verify_history().await.map(|()| session)
    }

    /// A restored etcd may keep its cluster id, and may have passed the standby's revision since.
    /// Then the key that was written last differs at that revision.
    async fn verify_history(&self) -> Result<(), Failure> {
        let reader = &self.context.replica.reader;
        let key = reader.last_written_key()?.unwrap_or(ANY_KEY);
        let (version, revision) = reader.get(&key)?;
        let expected = version.map(|it| key_value(key.clone(), &it));
        let reason = match self.source.get(key, revision).await? {
            Past::Read(found) if found == expected => return Ok(()),
            Past::Read(_) | Past::Future => Stop::Diverged,
            Past::Compacted => Stop::Compacted,
        };
        Err(Failure::Stop { revision, reason })
    }

    /// The standby's newest revision.
    pub(super) fn revision(&self) -> i64 {
        self.context.replica.status.visible_revision()
    }

    /// Returns when the standby has applied `revision`. The session ends if it cannot.
    pub(super) async fn reach(&self, revision: i64) {
        while self.revision() < revision {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }

    pub(super) async fn propose(&self, follow: Follow) -> Result<(), Failure> {
        Ok(self.worker.propose(Command::Follow(follow)).await.map(drop)?)
    }
}

fn key_value(key: Bytes, version: &Version) -> KeyValue {
    let (fields, value) = (version.fields(), version.value());
    let (create_revision, mod_revision) = (fields.create, fields.modified);
    KeyValue {
        key,
        create_revision,
        mod_revision,
        version: fields.version,
        value,
        lease: fields.lease,
    }
}
