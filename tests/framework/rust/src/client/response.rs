//! Responses in one form, so that those of the model, of the replica and of a
//! real server can be compared with `==`.

use metastore_domain::alarm::Alarm;
use metastore_domain::effects::Event;
use metastore_domain::{KeyValue, Version};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb;
use pb::response_op::Response as OperationMessage;

use crate::client::etcd::revision;

pub type Kv = mvccpb::KeyValue;

/// The response to a range.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    pub kvs: Vec<Kv>,
    pub more: bool,
    pub count: i64,
}

/// The response to a command, or to one operation of a transaction.
#[derive(Debug, Clone, PartialEq)]
pub enum ClientResponse {
    Put {
        previous: Option<Kv>,
    },
    DeleteRange {
        deleted: i64,
        previous: Vec<Kv>,
    },
    Range(Found),
    /// Each operation's response, with the store's revision right after it.
    Txn {
        succeeded: bool,
        results: Vec<(i64, ClientResponse)>,
    },
    Compact,
    LeaseGrant {
        id: i64,
        ttl: i64,
    },
    LeaseRevoke,
    LeaseCheckpoint,
    Alarms(Vec<Alarm>),
    PublishMember,
    ChangeMember,
    Auth,
}

pub fn kv(kv: &KeyValue) -> Kv {
    version(&kv.key, &kv.version)
}

fn version(key: &bytes::Bytes, version: &Version) -> Kv {
    let fields = version.fields();
    Kv {
        key: key.clone(),
        create_revision: fields.create,
        mod_revision: fields.modified,
        version: fields.version,
        value: version.value(),
        lease: fields.lease,
    }
}

/// The event as a watch with or without `prev_kv` shows it.
pub fn event(event: &Event, prev_kv: bool) -> mvccpb::Event {
    let mod_revision = event.at.main;
    let tombstone = || Kv { key: event.key.clone(), mod_revision, ..Kv::default() };
    let previous = event.previous.as_ref().filter(|_| prev_kv);
    mvccpb::Event {
        r#type: i32::from(event.version.is_none()),
        kv: Some(event.version.as_ref().map_or_else(tombstone, |it| version(&event.key, it))),
        prev_kv: previous.map(|it| version(&event.key, it)),
    }
}

impl ClientResponse {
    /// Whether the command has changed a key. A revocation does not say it.
    pub fn has_written(&self) -> bool {
        match self {
            Self::Put { .. } => true,
            Self::DeleteRange { deleted, .. } => *deleted > 0,
            Self::Txn { results, .. } => results.iter().any(|(_, response)| response.has_written()),
            _ => false,
        }
    }
}

impl From<pb::PutResponse> for ClientResponse {
    fn from(response: pb::PutResponse) -> Self {
        Self::Put { previous: response.prev_kv }
    }
}

impl From<pb::DeleteRangeResponse> for ClientResponse {
    fn from(response: pb::DeleteRangeResponse) -> Self {
        Self::DeleteRange { deleted: response.deleted, previous: response.prev_kvs }
    }
}

impl From<pb::TxnResponse> for ClientResponse {
    fn from(response: pb::TxnResponse) -> Self {
        let result = |response: OperationMessage| match response {
            OperationMessage::ResponseRange(it) => (revision(&it.header), Self::Range(it.into())),
            OperationMessage::ResponsePut(it) => (revision(&it.header), it.into()),
            OperationMessage::ResponseDeleteRange(it) => (revision(&it.header), it.into()),
            OperationMessage::ResponseTxn(it) => (revision(&it.header), it.into()),
        };
        let responses = response.responses.into_iter().filter_map(|it| it.response);
        Self::Txn { succeeded: response.succeeded, results: responses.map(result).collect() }
    }
}

impl From<pb::RangeResponse> for Found {
    fn from(pb::RangeResponse { kvs, more, count, .. }: pb::RangeResponse) -> Self {
        Self { kvs, more, count }
    }
}
