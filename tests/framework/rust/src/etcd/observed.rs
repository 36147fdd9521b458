//! All that clients can see of a store, in a form that two stores can be compared by.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::client::requests::{everything, watch_everything};
use crate::client::watching::Watching;
use crate::client::{Client, revision};
use crate::operator::ROOT;
use bytes::Bytes;
use metastore_messages::authpb;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::{Event, KeyValue};
use pb::auth_client::AuthClient;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request};

use super::workload::PASSWORDS;

#[derive(Debug)]
pub struct Data {
    /// The newest revision, and the compacted one.
    revisions: (i64, i64),
    /// At the oldest revision that can be read, at the newest one, and at some between them.
    keys: Vec<KeyValue>,
    hashes: Vec<u32>,
    /// The granted TTL and the keys of each lease.
    leases: BTreeMap<i64, (i64, Vec<Bytes>)>,
    /// Of a watch from the oldest revision, with the previous versions.
    events: Vec<Event>,
}

impl Data {
    pub async fn of(client: &Client) -> Self {
        // A standby refuses linearizable reads.
        let at = |revision| pb::RangeRequest { revision, serializable: true, ..everything() };
        let hashed = client.hash_kv(pb::HashKvRequest { revision: 0 }).await.unwrap();
        let newest = revision(&hashed.header);
        let compacted = hashed.compact_revision;
        let mut keys = Vec::new();
        let mut hashes = vec![hashed.hash];
        let oldest = compacted.max(1);
        for revision in (oldest..newest).step_by(37).chain([newest]) {
            let range = client.range(at(revision)).await;
            keys.extend(range.unwrap().kvs);
            // Versions of etcd differ in whether they hash at the compacted revision.
            if revision > oldest {
                hashes.push(client.hash_kv(pb::HashKvRequest { revision }).await.unwrap().hash);
            }
        }
        if compacted > 1 {
            let gone = at(compacted - 1);
            assert_eq!(client.range(gone).await.unwrap_err().code(), Code::OutOfRange);
        }
        let leases = leases(client).await;
        let events = events(client, oldest, newest).await;
        Self { revisions: (newest, compacted), keys, hashes, leases, events }
    }

    pub fn assert_is(&self, expected: &Self) {
        assert_eq!(self.revisions, expected.revisions);
        assert_same("keys", &self.keys, &expected.keys);
        assert_same("events", &self.events, &expected.events);
        assert_eq!(self.hashes, expected.hashes);
        assert!(self.leases == expected.leases, "the leases or their keys differ");
    }
}

/// Shows only the first difference: values are long.
fn assert_same<T: PartialEq + Debug>(what: &str, found: &[T], expected: &[T]) {
    for (at, (found, expected)) in found.iter().zip(expected).enumerate() {
        let brief = |item: &T| format!("{item:?}").chars().take(600).collect::<String>();
        assert!(found == expected, "{what}[{at}]: {} is not {}", brief(found), brief(expected));
    }
    assert_eq!(found.len(), expected.len(), "{what}");
}

async fn leases(client: &Client) -> BTreeMap<i64, (i64, Vec<Bytes>)> {
    let mut found = BTreeMap::new();
    for pb::LeaseStatus { id } in client.leases(pb::LeaseLeasesRequest {}).await.unwrap().leases {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let mut lease = client.time_to_live(request).await.unwrap();
        assert!(lease.ttl > lease.granted_ttl / 2, "lease {id} has {} s left", lease.ttl);
        lease.keys.sort();
        found.insert(id, (lease.granted_ttl, lease.keys));
    }
    found
}

async fn events(client: &Client, start_revision: i64, newest: i64) -> Vec<Event> {
    let create = pb::WatchCreateRequest { start_revision, prev_kv: true, ..watch_everything() };
    let mut watching = Watching::one(client, create).await;
    let mut events = Vec::<Event>::new();
    while events.last().is_none_or(|event| event.kv.as_ref().unwrap().mod_revision < newest) {
        let response = watching.next().await;
        assert!(!response.canceled, "{response:?}");
        events.extend(response.events);
    }
    events
}

#[derive(Debug, PartialEq)]
pub struct Users {
    /// Whether auth is on, and its revision.
    status: (bool, u64),
    /// The roles of each user, and the passwords that it can log in with.
    users: BTreeMap<String, (Vec<String>, Vec<&'static str>)>,
    roles: BTreeMap<String, Vec<authpb::Permission>>,
}

impl Users {
    pub async fn of(client: &Client) -> Self {
        let mut root = as_root(client).await;
        let status = root.auth_status(pb::AuthStatusRequest {}).await.unwrap().into_inner();
        let mut users = BTreeMap::new();
        let mut roles = BTreeMap::new();
        for role in root.role_list(pb::AuthRoleListRequest {}).await.unwrap().into_inner().roles {
            let found = root.role_get(pb::AuthRoleGetRequest { role: role.clone() }).await;
            roles.insert(role, found.unwrap().into_inner().perm);
        }
        for name in root.user_list(pb::AuthUserListRequest {}).await.unwrap().into_inner().users {
            let found = root.user_get(pb::AuthUserGetRequest { name: name.clone() }).await;
            let mut accepted = Vec::new();
            for password in PASSWORDS {
                accepted.extend(login(client, &name, password).await.map(|_token| password));
            }
            users.insert(name, (found.unwrap().into_inner().roles, accepted));
        }
        Self { status: (status.enabled, status.auth_revision), users, roles }
    }
}

/// The token; `None` if the password is wrong.
pub async fn login(client: &Client, name: &str, password: &str) -> Option<String> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    match AuthClient::new(client.channel()).authenticate(request).await {
        Ok(response) => Some(response.into_inner().token),
        Err(status) => {
            assert!(status.message().contains("authentication failed"), "{status}");
            None
        }
    }
}

pub async fn as_root(
    client: &Client,
) -> AuthClient<InterceptedService<Channel, impl Interceptor + use<>>> {
    let token = login(client, ROOT[0], ROOT[1]).await.expect("root can log in");
    AuthClient::with_interceptor(client.channel(), move |mut request: Request<()>| {
        request.metadata_mut().insert("token", token.parse().unwrap());
        Ok(request)
    })
}
