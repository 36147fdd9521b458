//! The random requests of a client. All clients use the same few keys, so that their requests
//! affect each other.

use crate::client::requests::{
    Operation, branches, compare, delete, delete_span, everything, key, put, txn,
};
use crate::client::response::{ClientResponse, Found};
use crate::client::{CallResult, Client, revision};
use crate::model::convert;
use metastore_domain::Command;
use metastore_messages::etcdserverpb as pb;
use pb::compare::{CompareResult, TargetUnion};
use rand::RngExt;
use rand::rngs::StdRng;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Large values repeat this. Findings leave it out.
pub(super) static PADDING: [u8; 1024] = [b'~'; 1024];

pub(super) enum Request {
    Read(pb::RangeRequest),
    Write(Write),
}

/// A request that may change keys.
#[derive(Debug, Clone)]
pub(super) enum Write {
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
}

impl Write {
    pub(super) fn command(&self) -> Command {
        match self.clone() {
            Self::Put(request) => Command::Put(convert::put(request)),
            Self::Delete(request) => Command::DeleteRange(convert::delete(request)),
            Self::Txn(request) => Command::Txn(convert::txn(request)),
        }
    }

    /// The response, and its revision.
    pub(super) async fn send(self, client: &Client) -> CallResult<(i64, ClientResponse)> {
        Ok(match self {
            Self::Put(request) => {
                let response = client.put(request).await?;
                (revision(&response.header), response.into())
            }
            Self::Delete(request) => {
                let response = client.delete(request).await?;
                (revision(&response.header), response.into())
            }
            Self::Txn(request) => {
                let response = client.txn(request).await?;
                (revision(&response.header), response.into())
            }
        })
    }
}

/// The requests of one client.
pub(super) struct Mix {
    client: usize,
    rng: StdRng,
    /// Requests so far.
    count: u64,
    /// The key that the client has just read, and the revision of its newest version; 0: the key
    /// was missing.
    read: Option<(&'static str, i64)>,
    /// The next page of the list that the client has begun.
    page: Option<pb::RangeRequest>,
    /// The share of values that have between 16 and 300 KiB.
    large_share: f64,
}

impl Mix {
    pub(super) fn new(client: usize, large_share: f64, rng: StdRng) -> Self {
        Self { client, rng, count: 0, read: None, page: None, large_share }
    }

    pub(super) fn request(&mut self) -> Request {
        if let Some(page) = self.page.take() {
            return Request::Read(page);
        }
        self.count += 1;
        // No value is written twice: the checkers know each command by its values. Plain deletes
        // have one key. Lost deletes of the same key cannot be told apart.
        let mut value = format!("{} of client {}", self.count, self.client).into_bytes();
        if self.rng.random_bool(self.large_share) {
            value.extend(PADDING.repeat(self.rng.random_range(16..300)));
        }
        if let Some((key, revision)) = self.read.take()
            && self.rng.random_bool(0.5)
        {
            return Request::Write(swap(key, revision, &value));
        }
        let index = self.rng.random_range(0..KEYS.len());
        let other = (index + self.rng.random_range(1..KEYS.len())) % KEYS.len();
        let name = KEYS[index];
        let other = KEYS[other];
        let prev_kv = self.rng.random_bool(0.3);
        match self.rng.random_range(0..100) {
            0..40 => Request::Write(Write::Put(pb::PutRequest { prev_kv, ..put(name, value) })),
            40..50 => {
                Request::Write(Write::Delete(pb::DeleteRangeRequest { prev_kv, ..delete(name) }))
            }
            50 => {
                let operations = [put("f", value).op(), delete_span("a", "e").op()];
                Request::Write(Write::Txn(txn(operations)))
            }
            51..60 => {
                let operations = [put(name, value).op(), delete(other).op(), everything().op()];
                Request::Write(Write::Txn(txn(operations)))
            }
            60..90 => {
                self.read = Some((name, 0));
                self.read(key(name))
            }
            _ => {
                let limit = self.rng.random_range(0..5);
                self.read(pb::RangeRequest { limit, ..everything() })
            }
        }
    }

    /// Some reads need no leader, and may be old.
    fn read(&mut self, request: pb::RangeRequest) -> Request {
        let serializable = self.rng.random_bool(0.3);
        Request::Read(pb::RangeRequest { serializable, ..request })
    }

    /// The client may write the key that it has read if no other client was faster, or it continues
    /// its list at the revision of the first page.
    pub(super) fn learn(&mut self, request: pb::RangeRequest, found: &Found, header_revision: i64) {
        if let Some((_, revision)) = &mut self.read {
            *revision = found.kvs.first().map_or(0, |kv| kv.mod_revision);
        }
        if let Some(last) = found.kvs.last().filter(|_| found.more) {
            let key = [&last.key[..], b"\0"].concat().into();
            let revision = if request.revision > 0 { request.revision } else { header_revision };
            self.page = Some(pb::RangeRequest { key, revision, serializable: false, ..request });
        }
    }
}

/// Writes the key if its newest version is that of `revision`, and else reads it.
fn swap(name: &str, revision: i64, value: &[u8]) -> Write {
    let is_same = compare(name, CompareResult::Equal, TargetUnion::ModRevision(revision));
    Write::Txn(branches([is_same], [put(name, value).op()], [key(name).op()]))
}
