//! The calls that a crowd makes, and the data that they need.

use std::ops::RangeInclusive;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use metastore_messages::rpcs::{RPCS, Rpc};
use metastore_messages::{authpb, etcdserverpb as pb, v3electionpb, v3lockpb};
use metastore_tests::client::gateway::base64;
use metastore_tests::client::raw::framed;
use metastore_tests::client::requests::{
    Operation, delete, delete_span, key, prefix, prefix_end, put, txn, watch_create, watch_prefix,
};
use metastore_tests::client::{Client, numbered};
use metastore_tests::data::Values;
use prost::Message;
use serde_json::{Value, json};

use crate::gzip::compressed;

pub(super) const EVENT_BYTES: usize = 10_000;
/// The events that are written while a crowd watches.
pub(super) const LIVE_EVENTS: usize = 100;
const PAST_EVENTS: usize = 200;
const LARGE: usize = 500_000;

/// What a client that reads must get.
#[derive(Debug, Clone)]
pub(super) enum Goal {
    /// A successful response with at least this many bytes.
    Response(usize),
    /// This many bytes of a stream that stays open.
    Bytes(usize),
    /// An event for each of these revisions.
    Revisions(RangeInclusive<i64>),
    /// [`LIVE_EVENTS`] events.
    Live,
    /// The call waits for its turn for longer than the test, or fails for its empty request.
    Nothing,
}

#[derive(Debug, Clone)]
pub(super) struct Call {
    pub rpc: &'static Rpc,
    /// The message with its prefix.
    pub message: Bytes,
    /// The path below `/v3/` and the body, if the gateway has this call.
    pub json: Option<(&'static str, Bytes)>,
    pub goal: Goal,
}

pub(super) struct Row {
    pub name: &'static str,
    /// The clients take these in turn.
    pub calls: Vec<Call>,
}

fn call(method: &str, message: &impl Message, goal: Goal) -> Call {
    let rpc = RPCS.iter().find(|rpc| rpc.method == method).unwrap();
    Call { rpc, message: framed(message.encode_to_vec()), json: None, goal }
}

impl Call {
    fn or(self, path: &'static str, body: Value) -> Self {
        Self { json: Some((path, body.to_string().into())), ..self }
    }

    fn row(self, name: &'static str) -> Row {
        Row { name, calls: vec![self] }
    }
}

fn json_prefix(name: &str, mut more: Value) -> Value {
    more["key"] = base64(name).into();
    more["range_end"] = base64(prefix_end(name.as_bytes())).into();
    more
}

/// The memtables and the block cache are full in production.
pub(super) async fn fill_caches(client: &Client) {
    Values::of(2_000).fill(client, "old/", 0..40_000, |_| 0).await;
    client.range(pb::RangeRequest { keys_only: true, ..prefix("old/") }).await.unwrap();
}

/// Writes the data, and returns the table. Each RPC is in a row.
pub(super) async fn prepare(client: &Client) -> Vec<Row> {
    fill_caches(client).await;
    let mut rows = watches(client).await;
    rows.push(long_revision(client).await);
    rows.extend(reads(client).await);
    rows.push(role(client).await);
    rows.extend(writes(client).await);
    rows.extend(leases_and_locks(client).await);
    let is_listed = |rpc: &&Rpc| rows.iter().any(|row| std::ptr::eq(row.calls[0].rpc, *rpc));
    let empty = |rpc| Call { rpc, message: framed([]), json: None, goal: Goal::Nothing };
    let calls = RPCS.iter().filter(|rpc| !is_listed(rpc)).map(empty).collect();
    rows.push(Row { name: "other RPCs", calls });
    rows
}

async fn watches(client: &Client) -> Vec<Row> {
    let values = Values::of(EVENT_BYTES);
    let mut last = 0;
    for number in 0..PAST_EVENTS {
        last = client.set(numbered("past/", number), values.get(number)).await;
    }
    let watch = |name, start_revision: i64, goal| {
        let create = watch_create(pb::WatchCreateRequest { start_revision, ..watch_prefix(name) });
        let json = json_prefix(name, json!({"start_revision": start_revision}));
        call("Watch", &create, goal).or("watch", json!({"create_request": json}))
    };
    let starts = (last + 1 - PAST_EVENTS as i64..).take(100);
    let resumed = starts.map(|start| watch("past/", start, Goal::Revisions(start..=last)));
    // Watches of different ranges share no encoded events.
    let unshared = (0..3_000).map(|number| {
        let start_revision = last - 49;
        let range_end = numbered("past0", number);
        let create = pb::WatchCreateRequest { start_revision, range_end, ..watch_prefix("past/") };
        call("Watch", &watch_create(create), Goal::Revisions(start_revision..=last))
    });
    vec![
        Row { name: "resumed watch", calls: resumed.collect() },
        Row { name: "unshared watch", calls: unshared.collect() },
        watch("live/", 0, Goal::Live).row("live watch"),
    ]
}

/// Each client watches its own part of a delete that is too long to be kept in memory.
async fn long_revision(client: &Client) -> Row {
    Values::of(3_000).fill(client, "gone/", 0..7_000, |_| 0).await;
    client.delete(delete_span("gone/", "gone0")).await.unwrap();
    let start_revision = client.revision().await;
    let calls = (0..3_000).map(|number| {
        let create = pb::WatchCreateRequest {
            key: numbered("gone/", number),
            range_end: numbered("gone/", number + 100),
            start_revision,
            prev_kv: true,
            fragment: number % 2 == 0,
            ..Default::default()
        };
        call("Watch", &watch_create(create), Goal::Bytes(300_000))
    });
    Row { name: "long revision", calls: calls.collect() }
}

async fn role(client: &Client) -> Row {
    let mut auth = pb::auth_client::AuthClient::new(client.channel());
    auth.role_add(pb::AuthRoleAddRequest { name: "role".into() }).await.unwrap();
    for number in 0..200 {
        let key = numbered(&"k".repeat(1_000), number);
        let perm = Some(authpb::Permission { key, ..Default::default() });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "role".into(), perm };
        auth.role_grant_permission(grant).await.unwrap();
    }
    call("RoleGet", &pb::AuthRoleGetRequest { role: "role".into() }, Goal::Response(200_000))
        .or("auth/role/get", json!({"role": "role"}))
        .row("role")
}

/// Writes the values that these calls delete.
pub(super) async fn refill(client: &Client, calls: impl Iterator<Item = &Call>) {
    stream::iter(calls.filter(|call| call.rpc.method == "DeleteRange"))
        .for_each_concurrent(10, async |call| {
            let request = pb::DeleteRangeRequest::decode(&call.message[5..]).unwrap();
            client.set(request.key, vec![7; LARGE / 4]).await;
        })
        .await;
}

async fn reads(client: &Client) -> Vec<Row> {
    client.set("large", Values::of(LARGE).get(0)).await;
    Values::of(3_000).fill(client, "list/", 0..200, |_| 0).await;
    let all = || Goal::Response(600_000);
    let sorted = pb::RangeRequest { sort_order: 2, sort_target: 3, ..prefix("list/") };
    let sorted_json = json_prefix("list/", json!({"sort_order": "DESCEND", "sort_target": "MOD"}));
    vec![
        call("Range", &key("large"), Goal::Response(LARGE))
            .or("kv/range", json!({"key": base64("large")}))
            .row("get"),
        call("Range", &prefix("list/"), all())
            .or("kv/range", json_prefix("list/", json!({})))
            .row("list"),
        call("Range", &sorted, all()).or("kv/range", sorted_json).row("sorted list"),
        call("RangeStream", &prefix("list/"), all()).row("range stream"),
        call("Snapshot", &(), Goal::Nothing).or("maintenance/snapshot", json!({})).row("snapshot"),
        call("HashKV", &(), Goal::Nothing).or("maintenance/hashkv", json!({})).row("hash"),
    ]
}

async fn writes(client: &Client) -> Vec<Row> {
    let done = || Goal::Response(1);
    let large = put("put", vec![7; LARGE]);
    let json_put = |put: &pb::PutRequest| json!({"key": base64(&put.key), "value": base64(&put.value), "prev_kv": put.prev_kv});
    let replacing = pb::PutRequest { prev_kv: true, ..put("replaced", vec![7; LARGE / 4]) };
    client.put(replacing.clone()).await.unwrap();
    let json_txn = json!({"success": [{"request_put": json_put(&replacing)}]});
    let deletes = (0..3_000).map(|number| {
        let request = pb::DeleteRangeRequest { prev_kv: true, ..delete(numbered("own/", number)) };
        call("DeleteRange", &request, Goal::Response(LARGE / 4))
            .or("kv/deleterange", json!({"key": base64(&request.key), "prev_kv": true}))
    });
    vec![
        call("Put", &large, done()).or("kv/put", json_put(&large)).row("put"),
        Call { message: compressed(&put("put", vec![7; LARGE / 4])), ..call("Put", &(), done()) }
            .row("gzip"),
        call("Txn", &txn([replacing.op()]), Goal::Response(LARGE / 4))
            .or("kv/txn", json_txn)
            .row("txn"),
        Row { name: "delete", calls: deletes.collect() },
    ]
}

async fn leases_and_locks(client: &Client) -> Vec<Row> {
    let id = join_all((0..3_000).map(|_| client.granted(36_000))).await[0];
    Values::of(1).fill(client, &"k".repeat(1_000), 0..300, |_| id).await;
    client.set("election/1", Values::of(LARGE).get(0)).await;
    let name = Bytes::from("election");
    let json_name = || json!({"name": base64(&name)});
    let leader = v3electionpb::LeaderRequest { name: name.clone() };
    let value = Bytes::from(vec![7; 20_000]);
    let json_campaign = json!({"name": base64(&name), "value": base64(&value)});
    let campaign = v3electionpb::CampaignRequest { name: name.clone(), lease: 0, value };
    vec![
        call("LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id }, Goal::Bytes(1))
            .or("lease/keepalive", json!({"ID": id}))
            .row("keep-alive"),
        call(
            "LeaseTimeToLive",
            &pb::LeaseTimeToLiveRequest { id, keys: true },
            Goal::Response(300_000),
        )
        .or("lease/timetolive", json!({"ID": id, "keys": true}))
        .row("keys of a lease"),
        call("LeaseLeases", &(), Goal::Response(30_000))
            .or("lease/leases", json!({}))
            .row("leases"),
        call("Leader", &leader, Goal::Response(LARGE))
            .or("election/leader", json_name())
            .row("leader"),
        call("Observe", &leader, Goal::Bytes(LARGE))
            .or("election/observe", json_name())
            .row("observe"),
        call("Lock", &v3lockpb::LockRequest { name: name.clone(), lease: 0 }, Goal::Nothing)
            .or("lock/lock", json_name())
            .row("lock"),
        call("Campaign", &campaign, Goal::Nothing)
            .or("election/campaign", json_campaign)
            .row("campaign"),
    ]
}
