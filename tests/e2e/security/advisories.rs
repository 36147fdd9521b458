//! The holes that were published for etcd and its libraries, each under the name of its advisory.
//!
//! These cannot exist here:
//! * CVE-2020-15114, CVE-2020-15136, GHSA-j86v-2vjr-fg8f, GHSA-h8g9-6gvh-5mrc: there is no TCP
//!   gateway.
//! * CVE-2022-34038: it is in the page writer of etcd's log.
//!
//! These have their tests elsewhere:
//! * CVE-2018-1098, CVE-2018-1099, and CVE-2018-16886 for the JSON gateway: `gateway`.
//! * CVE-2021-28235, GHSA-528j-9r78-wffx: `auth::secrets`.
//! * CVE-2026-73500: `tls::connections`.

use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use metastore_messages::authpb::permission::Type::{Read, Readwrite, Write};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::etcdserverpb::compare::{CompareResult, TargetUnion};
use metastore_messages::etcdserverpb::response_op::Response;
use metastore_tests::client::TIMEOUT;
use metastore_tests::client::raw::framed;
use metastore_tests::client::requests::{
    OPEN, Operation, branches, bytes, compare, delete, key, missing, put, txn, watch,
};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use prost::Message;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::harness::caller::Caller;
use crate::harness::files::Files;
use crate::harness::hello::{AES_128_GCM, TLS_1_2, is_accepted};
use crate::harness::jwt::{SECRET, hmac_settings, signed};
use crate::harness::refusals::{
    DENIED, HAS_NO_PASSWORD, INVALID_TOKEN, NO_NAME, cancel_reason, refused,
};
use crate::harness::server::{Server, Settings, Site, assert_no_start, setting};
use crate::harness::users::{on_prefix, password, permission};

#[tokio::test]
async fn cve_2018_16886_a_call_of_a_gateway_does_not_log_in_by_its_common_name() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    server.caller().enable_auth().await;
    let root = server.dial.with_tls(site.client("root")).caller();
    root.get("a").await.unwrap();
    refused(root.with("grpcgateway-accept", "*/*").get("a").await, NO_NAME);
}

/// Offsets in a segment of the raft log, and in a record. Core's `record.rs` has the format.
const SEGMENT_SALT: Range<usize> = 16..24;
const SALT: Range<usize> = 8..16;
const LENGTH: Range<usize> = 24..32;
const FIRST_INDEX: Range<usize> = 57..65;

/// Changes the segment from the record of an acknowledged put on. Core must then refuse its data.
/// Returns the error.
async fn refusal_of_damage(damage: impl Fn(&mut [u8])) -> String {
    let mut server = Server::start(&Settings::default()).await;
    let value = "in the damaged record";
    for value in [value, "later", "last"] {
        server.caller().set("a", value).await.unwrap();
    }
    server.core.kill();
    let mut segments = server.core.data().join("log").read_dir().unwrap();
    let found = segments.find_map(|file| {
        let path = file.unwrap().path();
        let bytes = std::fs::read(&path).ok()?;
        let at = bytes.windows(value.len()).position(|it| it == value.as_bytes())?;
        Some((path, bytes, at))
    });
    let (path, mut bytes, at) = found.expect("a segment has the put");
    let start = (0..at).rfind(|it| bytes[*it..][SALT] == bytes[SEGMENT_SALT]).unwrap();
    damage(&mut bytes[start..]);
    std::fs::write(&path, bytes).unwrap();
    server.core.launch_again();
    let ended = server.core.settled().await;
    let output = server.core.output();
    assert_eq!(ended.and_then(|it| it.code()), Some(65), "{ended:?}: {output}");
    let name = path.file_name().unwrap().to_str().unwrap();
    let error = output.lines().find(|it| it.contains("ERROR") && it.contains(name));
    error.unwrap_or_else(|| panic!("no error names the file: {output}")).to_owned()
}

#[tokio::test]
async fn cve_2020_15106_a_huge_length_in_the_log_is_refused_and_not_allocated() {
    let huge = 1_u64 << 62;
    refusal_of_damage(|record| record[LENGTH].copy_from_slice(&huge.to_be_bytes())).await;
}

#[tokio::test]
async fn cve_2020_15112_a_wrong_index_in_the_log_is_refused_without_a_panic() {
    let error = refusal_of_damage(|record| {
        record[FIRST_INDEX].copy_from_slice(&1_000_000_u64.to_be_bytes());
        // The record is whole and the last one, so only its index is wrong.
        let length = u64::from_be_bytes(record[LENGTH].try_into().unwrap());
        let end = LENGTH.end + usize::try_from(length).unwrap();
        let checksum = crc32c::crc32c(&record[4..end]);
        record[..4].copy_from_slice(&checksum.to_be_bytes());
        record[end..].fill(0);
    })
    .await;
    // It is noticed when the log is opened, not only when a missing entry is read.
    assert!(error.contains("entry 1000000 does not fit"), "{error}");
}

/// The private keys below a directory.
fn key_files(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|it| key_files(&it.unwrap().path())).collect();
    }
    let is_key = std::fs::read(path).is_ok_and(|bytes| {
        bytes.len() < 100_000 && String::from_utf8_lossy(&bytes).contains("PRIVATE KEY-----")
    });
    is_key.then(|| path.to_owned()).into_iter().collect()
}

#[tokio::test]
async fn cve_2020_15113_others_read_neither_the_data_nor_a_key_that_core_makes() {
    let server = Server::launch(&["http", "https"], &setting("AUTO_TLS", true));
    let server = server.ready_for(None).await;
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode();
    assert_eq!(mode(server.core.data()) & 0o007, 0);
    let keys = key_files(server.core.data());
    assert!(!keys.is_empty() && keys.iter().all(|key| mode(key) & 0o077 == 0), "{keys:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cve_2020_15115_a_guesser_is_slowed_and_locks_no_other_address_out() {
    let (server, _root) = Server::with_auth(&Settings::default()).await;
    let end = Instant::now() + Duration::from_secs(3);
    let mut guessers = JoinSet::new();
    for _ in 0..8 {
        let guesser = server.dial.with_source(2).caller();
        guessers.spawn(async move {
            let mut judged = 0;
            let guess = || rand::random::<u64>().to_string();
            while let Ok(answer) = timeout_at(end, guesser.try_login("root", &guess())).await {
                judged += usize::from(answer.unwrap_err().message().contains("invalid user ID"));
            }
            judged
        });
    }
    while Instant::now() < end {
        let elsewhere = server.dial.with_source(3).caller();
        elsewhere.try_login("root", &password("root")).await.expect("root is not locked out");
    }
    // Five guesses are free, and then one a second. Without that a busy machine still judges 50.
    let judged: usize = guessers.join_all().await.into_iter().sum();
    assert!((1..20).contains(&judged), "{judged} guesses in 3 s");
}

#[tokio::test]
async fn ghsa_5x4g_q5rc_36jp_no_weak_cipher_is_on_by_default() {
    let site = Site::new();
    let server = site.start(&site.serving()).await;
    assert!(is_accepted(&server.dial, TLS_1_2, &[AES_128_GCM]).await);
    // ECDHE_ECDSA with no cipher, RC4, 3DES and AES-CBC; then suites without forward secrecy.
    let weak = [0xc006, 0xc007, 0xc008, 0xc009, 0xc00a, 0xc023, 0x0005, 0x000a, 0x002f, 0x009c];
    assert!(!is_accepted(&server.dial, TLS_1_2, &weak).await);
}

#[tokio::test]
async fn ghsa_vjg6_93fv_qv64_the_log_says_that_a_user_has_no_password() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    root.add_certified("alice", &[]).await;
    refused(server.caller().try_login("alice", "any").await, HAS_NO_PASSWORD);
    refused(server.caller().try_login("alice", "").await, HAS_NO_PASSWORD);
    server.logged(&["Authenticate", "alice", "no password"]).await;
}

#[tokio::test]
async fn ghsa_pm3m_32r3_7mfh_a_negative_retention_is_refused() {
    let name = "AUTO_COMPACTION_RETENTION";
    assert_no_start(&["http"], &setting(name, -1), &[name]).await;
}

#[tokio::test]
async fn ghsa_9gp7_6833_wv89_a_negative_cluster_size_is_refused() {
    assert_no_start(&["http"], &setting("REPLICAS", -1), &["REPLICAS"]).await;
}

#[tokio::test]
async fn cve_2023_32082_the_keys_of_a_lease_need_the_right_to_read_them() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    let id = alice.lease_with("alice/a", 600).await;
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    alice.ask("LeaseTimeToLive", request).await.unwrap();
    root.ask("Put", pb::PutRequest { lease: id, ..put("other", "1") }).await.unwrap();
    refused(alice.ask("LeaseTimeToLive", request).await, DENIED);
}

#[tokio::test]
async fn cve_2026_33413_members_alarms_leases_and_compactions_need_a_token() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    let anyone = server.caller();
    let id = root.lease_with("a", 600).await;
    for method in ["MemberList", "Alarm", "LeaseLeases"] {
        refused(anyone.ask(method, ()).await, NO_NAME);
    }
    refused(anyone.ask("LeaseGrant", pb::LeaseGrantRequest { ttl: 60, id: 0 }).await, NO_NAME);
    for method in ["LeaseRevoke", "LeaseKeepAlive", "LeaseTimeToLive"] {
        refused(anyone.ask(method, pb::LeaseRevokeRequest { id }).await, NO_NAME);
    }
    let compaction = pb::CompactionRequest { revision: 2, physical: true };
    refused(anyone.ask("Compact", compaction).await, NO_NAME);
    root.ask("Compact", compaction).await.expect("the first compaction");
    assert_eq!(root.get("a").await.unwrap(), "leased");
}

#[tokio::test]
async fn cve_2026_33343_a_nested_transaction_is_checked_to_any_depth() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    root.set("other", "kept").await.unwrap();
    for mut request in [
        txn([put("other", "1").op()]),
        txn([key("other").op()]),
        txn([delete("other").op()]),
        branches([missing("other")], [], []),
        branches([], [], [put("other", "1").op()]),
    ] {
        for _depth in 0..5 {
            request = txn([request.op()]);
            refused(alice.ask("Txn", request.clone()).await, DENIED);
        }
    }
    alice.ask("Txn", txn([txn([put("alice/a", "1").op()]).op()])).await.unwrap();
    assert_eq!(root.get("other").await.unwrap(), "kept");
}

#[tokio::test]
async fn cve_2026_44283_a_put_in_a_transaction_needs_its_previous_value_and_its_lease() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    root.add_user("alice", &[on_prefix(Write, "drop/")]).await;
    let alice = root.login("alice").await;
    let lease = root.lease_with("other", 600).await;
    alice.ask("Txn", txn([put("drop/a", "1").op()])).await.unwrap();
    for operation in [
        pb::PutRequest { prev_kv: true, ..put("drop/a", "1") }.op(),
        pb::PutRequest { lease, ..put("drop/a", "1") }.op(),
        pb::DeleteRangeRequest { prev_kv: true, ..delete("drop/a") }.op(),
    ] {
        refused(alice.ask("Txn", txn([operation.clone()])).await, DENIED);
        refused(alice.ask("Txn", txn([txn([operation]).op()])).await, DENIED);
    }
}

#[tokio::test]
async fn cve_2026_59818_a_revoked_certificate_is_refused_whatever_the_protocol() {
    let site = Site::new();
    let revoked = site.ca.issue("revoked");
    site.files.write("ca.crl", site.ca.revoke(&[&revoked]));
    let server = site.start(&site.demanding()).await;
    let dial = server.dial.with_tls(site.showing(&revoked));
    for alpn in [&["h2"][..], &[]] {
        server.dial.caller_offering(alpn).get("a").await.unwrap();
        dial.caller_offering(alpn).get("a").await.unwrap_err();
    }
    assert!(!dial.is_let_in().await);
}

#[tokio::test]
async fn cve_2026_73499_a_right_on_one_key_allows_no_watch_from_that_key_on() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    root.add_user("alice", &[permission(Readwrite, "a", ""), permission(Read, OPEN, "")]).await;
    let mut watches = root.login("alice").await.watch(watch("a")).await.unwrap();
    for first in ["a", "", OPEN] {
        let onwards = pb::WatchCreateRequest { range_end: bytes(OPEN), ..watch(first) };
        assert_eq!(watches.add(onwards).await, Err(cancel_reason(DENIED)));
    }
}

/// The fields that hold `range_end`, or the messages around it.
const RANGE_END: u8 = 2;
const TXN_COMPARE: u8 = 1;
const TXN_SUCCESS: u8 = 2;
const OPERATION_RANGE: u8 = 1;
/// Field 64 of a comparison, its `range_end`, with a length of 0.
const EMPTY_COMPARE_END: &[u8] = &[0x82, 0x04, 0];

/// Encodes a short field of bytes. Unlike prost, it also encodes an empty one.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let head = [(number << 3) | 2, u8::try_from(content.len()).unwrap()];
    [head.as_slice(), content].concat()
}

async fn response_to<T: Message + Default>(caller: &Caller, method: &str, request: Vec<u8>) -> T {
    let path = format!("/etcdserverpb.KV/{method}");
    caller.begin::<T>(&path, request, true).await.unwrap().next().await.unwrap()
}

/// The changelog of etcd 3.7.5 names no advisory for this.
#[tokio::test]
async fn a_range_end_that_is_present_but_empty_selects_only_the_permitted_key() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    root.add_user("alice", &[permission(Readwrite, "a", "")]).await;
    let alice = root.login("alice").await;
    root.set("a", "own").await.unwrap();
    root.set("b", "foreign").await.unwrap();
    let empty_end = field(RANGE_END, &[]);

    let read = [key("a").encode_to_vec(), empty_end.clone()].concat();
    let range: pb::RangeResponse = response_to(&alice, "Range", read.clone()).await;
    assert_eq!((range.count, range.kvs.len()), (1, 1));

    let is_own = compare("a", CompareResult::Equal, TargetUnion::Value(bytes("own")));
    let condition = [is_own.encode_to_vec().as_slice(), EMPTY_COMPARE_END].concat();
    let operation = field(OPERATION_RANGE, &read);
    let request = [field(TXN_COMPARE, &condition), field(TXN_SUCCESS, &operation)].concat();
    let done: pb::TxnResponse = response_to(&alice, "Txn", request).await;
    assert!(done.succeeded, "the comparison covers only its key");
    let Some(Response::ResponseRange(nested)) = &done.responses[0].response else {
        panic!("the transaction returns no range: {done:?}");
    };
    assert_eq!(nested.kvs, range.kvs);

    let removal = [delete("a").encode_to_vec(), empty_end].concat();
    let removed: pb::DeleteRangeResponse = response_to(&alice, "DeleteRange", removal).await;
    assert_eq!(removed.deleted, 1);
    assert_eq!(root.get("b").await.unwrap(), "foreign");
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The HEADERS frame of a gRPC call. The HTTP/2 library sends no malformed path. The fields go into
/// the connection's table of headers.
fn headers(stream: u32, path: &str) -> Vec<u8> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "127.0.0.1"),
        (":path", path),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    let literals = fields.map(|(name, value)| [vec![0x40], text(name), text(value)].concat());
    frame(HEADERS, END_HEADERS, stream, &literals.concat())
}

/// Sends a put without a token to this path, and waits until the server ends the call.
async fn put_to(server: &Server, path: &str, name: &str) {
    let mut stream = server.dial.tcp().await.unwrap();
    let body = frame(DATA, END_STREAM, 1, &framed(put(name, "1").encode_to_vec()));
    stream.write_all(&[PREFACE, &headers(1, path), &body].concat()).await.unwrap();
    let mut head = [0; 9];
    while timeout(TIMEOUT, stream.read_exact(&mut head)).await.expect("an answer").is_ok() {
        let [a, b, c, kind, flags, ..] = head;
        let is_last = [DATA, HEADERS].contains(&kind) && flags & END_STREAM != 0;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        if is_last
            || [RESET, GOAWAY].contains(&kind)
            || stream.read_exact(&mut payload).await.is_err()
        {
            return;
        }
    }
}

#[tokio::test]
async fn cve_2026_33186_no_spelling_of_a_path_passes_the_check() {
    let server = Server::start(&Settings::default()).await;
    put_to(&server, "/etcdserverpb.KV/Put", "open").await;
    let root = server.caller().enable_auth().await;
    assert_eq!(root.get("open").await.unwrap(), "1", "these frames are a put");
    for path in [
        "etcdserverpb.KV/Put",
        "//etcdserverpb.KV/Put",
        "/etcdserverpb.KV/Put/",
        "/etcdserverpb.KV/Put?/etcdserverpb.Auth/Authenticate",
        "/etcdserverpb.KV/%50ut",
        "/grpc.health.v1.Health/../etcdserverpb.KV/Put",
    ] {
        put_to(&server, path, "closed").await;
        assert_eq!(root.get("closed").await.unwrap(), "", "{path}");
    }
}

#[tokio::test]
async fn cve_2025_30204_a_token_of_a_million_dots_takes_no_memory() {
    let files = Files::new();
    let (server, root) = Server::with_auth(&hmac_settings(&files)).await;
    let before = server.core.peak_bytes();
    // More than the metadata of a request may have, and then as many as it may.
    let status = server.caller().with_token(&".".repeat(1_000_000)).get("a").await.unwrap_err();
    assert_ne!((status.code(), status.message()), INVALID_TOKEN, "it was read as a token");
    for _ in 0..10 {
        refused(root.with_token(&".".repeat(200_000)).get("a").await, INVALID_TOKEN);
    }
    // Parsing would take too little memory to be seen. A long token is not parsed at all, so it is
    // refused even with the right signature.
    let revision = root.auth_status().await.auth_revision;
    let padded = |bytes| {
        let claims = json!({"username": "root", "revision": revision, "pad": ".".repeat(bytes)});
        root.with_token(&signed("HS256", SECRET, &claims))
    };
    refused(padded(20_000).get("a").await, INVALID_TOKEN);
    padded(1000).get("a").await.unwrap();
    let grown = server.core.peak_bytes().saturating_sub(before) >> 20;
    assert!(grown < 32, "{grown} MiB more memory");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cve_2023_44487_streams_that_are_reset_at_once_leave_nothing_behind() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    let before = server.core.peak_bytes();
    let (mut responses, mut requests) = server.dial.tcp().await.unwrap().into_split();
    let reader =
        tokio::spawn(async move { tokio::io::copy(&mut responses, &mut tokio::io::sink()).await });
    let mut frames = PREFACE.to_vec();
    // Later calls name the six fields of the first by their indexes, so a read has the most calls.
    let same_fields = [67, 66, 65, 64, 63, 62].map(|index| 0x80 | index);
    for stream in (1..).step_by(2).take(30_000) {
        frames.extend(match stream {
            1 => headers(stream, "/etcdserverpb.Watch/Watch"),
            _ => frame(HEADERS, END_HEADERS, stream, &same_fields),
        });
        frames.extend(frame(RESET, 0, stream, &8_u32.to_be_bytes()));
    }
    // The server may close the connection.
    let (_, written) = tokio::join!(requests.write_all(&frames), root.set("a", "1"));
    written.unwrap();
    drop(requests);
    timeout(LIMIT, reader).await.expect("the connection ends").unwrap().ok();
    let streams = async || server.metric("etcd_debugging_mvcc_watch_stream_total").await;
    eventually("no stream is left", LIMIT, async || streams().await.filter(|it| *it == 0.0)).await;
    let grown = server.core.peak_bytes().saturating_sub(before) >> 20;
    // Read in short bursts they take about 8 MiB, and all at once about 40.
    assert!(grown < 24, "{grown} MiB more memory");
}
