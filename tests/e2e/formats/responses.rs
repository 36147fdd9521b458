//! Asks a member for all that it has stored, and writes each response as a line `query: response`.
//!
//! The kept responses of a release cannot change. So a query may be added, but none may change.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;

use metastore_messages::admin::admin_client::AdminClient;
use metastore_messages::admin::{ObserveRequest, ObserveResponse};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{everything, key, span, watch_everything};
use metastore_tests::client::watching::Watching;
use metastore_tests::member::Core;
use pb::alarm_request::AlarmAction;
use prost::Message;
use tonic::transport::Endpoint;

/// Panics unless the member gives each of the kept responses.
pub(crate) async fn assert_responses(core: &Core, kept: &str) {
    let responses = ask(core).await;
    let given: HashSet<_> = responses.lines().collect();
    let about = |line: &str| {
        let query = line.split_inclusive(':').next().unwrap();
        format!("kept {line}\n now {:?}", responses.lines().find(|now| now.starts_with(query)))
    };
    let wrong: Vec<_> = kept.lines().filter(|line| !given.contains(line)).map(about).collect();
    assert!(kept.lines().count() > 100, "the kept responses are incomplete");
    assert!(wrong.is_empty(), "{} responses differ:\n{}", wrong.len(), wrong.join("\n"));
}

/// The responses are the same at each member of a cluster, and at any time while no client writes.
pub(crate) async fn ask(core: &Core) -> String {
    let client = core.client();
    // A standby refuses linearizable reads.
    let serializable = observe(core).await.standby.is_some();
    // After a linearizable read, the member has all acknowledged writes.
    let none = pb::RangeRequest { serializable, ..key("none") };
    let header = client.range(none).await.unwrap().header.unwrap();
    let observed = observe(core).await;
    let history = observed.history.unwrap();
    let compacted = history.compacted_revision;
    let newest = header.revision;
    let mut out = format!("cluster: {:x}\n", header.cluster_id);
    writeln!(out, "revision: {newest}\ncompacted: {compacted}\nkeys: {}", history.keys).unwrap();
    writeln!(out, "logical bytes: {}", observed.disk.unwrap().logical_bytes).unwrap();
    // A mark of one of the two newest revisions may come from memory.
    for mark in history.marks.iter().filter(|mark| mark.revision < newest - 1) {
        writeln!(out, "time of {}: {}", mark.revision, mark.unix_ms).unwrap();
    }
    members(&client, &mut out).await;
    leases(&client, &mut out).await;
    for revision in compacted - 1..=newest {
        versions(&client, revision, serializable, &mut out).await;
    }
    events(&client, compacted, newest, &mut out).await;
    out
}

pub(crate) async fn observe(core: &Core) -> ObserveResponse {
    let socket = format!("unix://{}", core.data().join("admin.sock").display());
    let channel = Endpoint::from_shared(socket).unwrap().connect().await.unwrap();
    AdminClient::new(channel).observe(ObserveRequest::default()).await.unwrap().into_inner()
}

async fn members(client: &Client, out: &mut String) {
    let listed = client.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap();
    writeln!(out, "members: {}", listed.members.len()).unwrap();
    if listed.members.len() == 1 {
        writeln!(out, "own id: {:x}", listed.header.unwrap().member_id).unwrap();
    }
    for pb::Member { id, name, peer_ur_ls, is_learner, .. } in listed.members {
        writeln!(out, "member {name}: {id:x}, {peer_ur_ls:?}, learner {is_learner}").unwrap();
    }
    let alarms = client.alarms(AlarmAction::Get, pb::AlarmType::None).await;
    let alarms =
        alarms.iter().map(|it| format!("{} of {:x}", it.alarm().as_str_name(), it.member_id));
    writeln!(out, "alarms: {:?}", alarms.collect::<Vec<_>>()).unwrap();
}

async fn leases(client: &Client, out: &mut String) {
    let listed = client.leases(pb::LeaseLeasesRequest {}).await.unwrap().leases;
    let mut ids: Vec<_> = listed.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    writeln!(out, "leases: {ids:?}").unwrap();
    for id in ids {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let mut lease = client.time_to_live(request).await.unwrap();
        lease.keys.sort();
        let ttl = lease.granted_ttl;
        let is_alive = lease.ttl > 0;
        writeln!(out, "lease {id}: {ttl} s, alive {is_alive}, keys {}", digest(&lease.keys))
            .unwrap();
    }
}

/// The hash of the history up to a revision, and the keys at it.
async fn versions(client: &Client, revision: i64, serializable: bool, out: &mut String) {
    let hash = client.hash_kv(pb::HashKvRequest { revision }).await;
    let hash = hash.map(|it| format!("{:08x}, compacted {}", it.hash, it.compact_revision));
    let range = client.range(pb::RangeRequest { revision, serializable, ..everything() }).await;
    let range = range.map(|it| digest(&it.kvs));
    // This range begins and ends inside chunks of the column `counts`.
    let request =
        pb::RangeRequest { revision, serializable, count_only: true, ..span("many/00000070", "n") };
    let count = client.range(request).await.map(|it| it.count.to_string());
    for (query, response) in [("hash", hash), ("range", range), ("count", count)] {
        let response = response.unwrap_or_else(|status| status.message().to_owned());
        writeln!(out, "{query} at {revision}: {response}").unwrap();
    }
}

/// The events of each revision, with the previous versions.
async fn events(client: &Client, compacted: i64, newest: i64, out: &mut String) {
    let request =
        pb::WatchCreateRequest { start_revision: compacted, prev_kv: true, ..watch_everything() };
    let mut watching = Watching::one(client, request).await;
    let mut by_revision = BTreeMap::<i64, Vec<_>>::new();
    while !by_revision.contains_key(&newest) {
        let response = watching.next().await;
        assert!(!response.canceled, "{response:?}");
        for event in response.events {
            by_revision.entry(event.kv.as_ref().unwrap().mod_revision).or_default().push(event);
        }
    }
    // As in etcd, the versions before the compacted revision cannot be read. The program of format
    // 1 sent them until its disk had lost them.
    by_revision.entry(compacted).or_default().iter_mut().for_each(|event| event.prev_kv = None);
    for (revision, events) in by_revision {
        writeln!(out, "events of {revision}: {}", digest(&events)).unwrap();
    }
}

/// The number of messages, and the CRC-32C of their bytes.
fn digest(messages: &[impl Message]) -> String {
    let bytes = messages.iter().map(Message::encode_length_delimited_to_vec);
    let crc = bytes.fold(0, |crc, bytes| crc32c::crc32c_append(crc, &bytes));
    format!("{}, {crc:08x}", messages.len())
}
