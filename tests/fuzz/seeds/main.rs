//! Writes the first inputs of the fuzzer into the directory FUZZ_SEEDS: for each target a directory
//! of inputs that decode.
//!
//! It is a fuzz target itself, which does nothing with its input, because it is compiled like the
//! others.

#![no_main]

mod messages;
mod tls;
mod users;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use metastore_core::api::etcd::convert;
use metastore_core::raft::log::files::compression::Compressor;
use metastore_core::raft::log::files::record::{Header, Link, Record, RecordHead};
use metastore_core::raft::members::{self, Members};
use metastore_core::raft::{HardState, LogEntry, LogPosition, Proposal, ProposalId, payload};
use metastore_core::store::codec::{encode_position, escape_key};
use metastore_core::store::directory::Identity;
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::etcd::write::export;
use metastore_core::store::{Applied, Batch, Column, Store};
use metastore_domain::alarm::{AlarmCause, AlarmKind};
use metastore_domain::auth::Caller;
use metastore_domain::command::Command;
use metastore_domain::{Machine, Overlay, Revision, Version};
use metastore_fuzz::{put_bytes, put_row, put_short_bytes};
use metastore_messages::etcdserverpb::WatchResponse;
use metastore_messages::{mvccpb, peer};
use metastore_settings::TABLE;
use prost::Message;

fuzz_target!(init: write_all(), |_data: &[u8]| {});

fn write_all() {
    let directory = std::env::var_os("FUZZ_SEEDS").expect("FUZZ_SEEDS names a directory");
    let directory = PathBuf::from(directory);
    let commands = commands();
    let with_users = store(&users::commands());
    let store = store(&commands);
    write(&directory, "authority", header_blocks());
    write(&directory, "certificates", tls::chains());
    write(&directory, "client_hello", tls::hellos());
    write(&directory, "environment", environment());
    write(&directory, "etcd_files", etcd_files(&store));
    write(&directory, "format1", format1());
    write(&directory, "gateway", gateway());
    write(&directory, "framing", framed());
    write(&directory, "identity", identity());
    write(&directory, "jwt", users::jwts());
    write(&directory, "log_payload", payloads(&commands));
    write(&directory, "log_records", log_records());
    write(&directory, "peer_packets", packets());
    write(&directory, "raft_open", logs(&commands));
    write(&directory, "requests", messages::tagged());
    write(&directory, "rows", rows(&store));
    write(&directory, "source_watch", watch_responses());
    write(&directory, "store_open", vec![whole(&store), whole(&with_users)]);
    write(&directory, "transactions", transactions());
}

fn watch_responses() -> Vec<Vec<u8>> {
    let kv = mvccpb::KeyValue { key: "k".into(), mod_revision: 2, ..Default::default() };
    let event = mvccpb::Event { kv: Some(kv), ..Default::default() };
    let response = WatchResponse { watch_id: 1, events: vec![event; 3], ..Default::default() };
    let message = response.encode_to_vec();
    vec![[&[7, 0][..], &(message.len() as u32).to_be_bytes(), &message].concat()]
}

fn write(directory: &Path, target: &str, seeds: Vec<Vec<u8>>) {
    let directory = directory.join(target);
    fs::create_dir_all(&directory).expect("the directory can be made");
    for (number, seed) in seeds.into_iter().enumerate() {
        fs::write(directory.join(format!("seed-{number}")), seed).expect("a seed can be written");
    }
}

/// One of each kind.
fn commands() -> Vec<Command> {
    let txns = messages::txns().into_iter().map(|txn| Command::Txn(convert::txn(txn)));
    let member = 1;
    let kind = AlarmKind::NoSpace;
    let cause = AlarmCause::Disk;
    let others = [
        Command::LeaseGrant { id: 7, ttl: 60 },
        Command::Put(convert::put(messages::put("leased", 7))),
        Command::DeleteRange(convert::delete(messages::delete("b", "c"))),
        Command::RaiseAlarm { member, kind, cause },
        Command::ClearAlarm { member, kind, cause },
        Command::RaiseAlarm { member, kind, cause: AlarmCause::Quota },
        Command::PublishMember {
            id: 1,
            name: "default".to_owned(),
            client_urls: vec!["http://localhost:2379".to_owned()],
        },
        Command::Compact { revision: 2 },
        Command::LeaseRevoke { id: 8, limit: 9 },
    ];
    txns.chain(others).collect()
}

/// The entries of the member itself, of a token and of a certificate.
fn payloads(commands: &[Command]) -> Vec<Vec<u8>> {
    let callers = [Caller::Member, Caller::client("user", 5), Caller::client("user", 0)];
    let all = commands.iter().cloned().chain(users::commands());
    all.zip(callers.into_iter().cycle()).map(|(command, caller)| entry(caller, command)).collect()
}

fn entry(caller: Caller, command: Command) -> Vec<u8> {
    let id = ProposalId { member: 1, boot: 2, counter: 3 };
    payload::encode(&Proposal { id, proposed_at: 1_700_000_000_000, trace: None, caller, command })
}

/// A store that has applied the commands.
fn store(commands: &[Command]) -> Store {
    let store = Store::new(Arc::new(MemoryEngine::default()));
    let mut machine = Machine::default();
    let mut batch = Batch::default();
    batch.set_configuration(&alone());
    store.initialise(&mut batch).expect("memory takes it");
    for (command, index) in commands.iter().zip(1..) {
        let rows = store.newest();
        let mut overlay = Overlay::new(&rows);
        let now = index as i64 * 20_000;
        let effects =
            machine.apply(&mut overlay, now, &Caller::Member, command.clone()).expect("valid rows");
        let applied = Applied { index, term: 1 };
        metastore_fuzz::write(&store, &effects.mutations, &machine, applied).expect("valid rows");
    }
    store
}

/// A snapshot file of the store, and a log file with one empty entry.
fn etcd_files(store: &Store) -> Vec<Vec<u8>> {
    let mut snapshot = Vec::new();
    export(store, &std::env::temp_dir(), &mut snapshot).expect("valid rows");
    let entry = b"\x18\x02";
    let mut record = b"\x08\x02\x10".to_vec();
    prost::encoding::encode_varint(crc32c::crc32c(entry).into(), &mut record);
    record.extend([&b"\x1a\x02"[..], entry].concat());
    vec![snapshot, [&(record.len() as u64).to_le_bytes()[..], &record].concat()]
}

type Visit<'v> = &'v mut dyn FnMut(Column, &[u8], &[u8]);

fn each_row(store: &Store, visit: Visit<'_>) {
    for column in Column::ALL {
        let mut cursor = store.engine().newest().cursor(column, &[], None).expect("memory");
        while let Some((key, value)) = cursor.row() {
            visit(column, key, value);
            cursor.advance().expect("memory");
        }
    }
}

/// Keys, values, and both behind each other.
fn rows(store: &Store) -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    each_row(store, &mut |_column, key, value| {
        seeds.extend([key.to_vec(), value.to_vec(), [key, value].concat()]);
    });
    seeds
}

fn whole(store: &Store) -> Vec<u8> {
    let mut seed = Vec::new();
    each_row(store, &mut |column, key, value| put_row(&mut seed, column, key, value));
    seed
}

/// A store of format 1 in which one key was written twice, and an entry of its log.
fn format1() -> Vec<Vec<u8>> {
    let at = |revision| encode_position(Revision::start_of(revision));
    let row = |revision| {
        let version = Version::encode(2, Revision::start_of(revision), revision - 1, b"x", 0);
        [&at(revision)[..], &version.fields].concat()
    };
    let event = |flags: u8| [&[flags][..], &[0; 16], b"a"].concat();
    let state = [5_i64, 2, 3, -1, 1, 58, 1, 58, 0, 0].map(i64::to_be_bytes).concat();
    let mut rows = Vec::new();
    put_row(&mut rows, Column::Meta, b"format", &1_u32.to_be_bytes());
    put_row(&mut rows, Column::Meta, b"state", &[&[1][..], &state].concat());
    put_row(&mut rows, Column::Meta, b"configuration", &alone());
    put_row(&mut rows, Column::Latest, b"a", &row(3));
    put_row(&mut rows, Column::History, &[&escape_key(b"a")[..], &at(3)].concat(), &row(2));
    put_row(&mut rows, Column::Events, &at(2), &event(2));
    put_row(&mut rows, Column::Events, &at(3), &event(0));
    let entry = [&b"e"[..], &6_u64.to_be_bytes(), &2_u64.to_be_bytes(), &[0], b"data"].concat();
    vec![rows, entry]
}

fn log_records() -> Vec<Vec<u8>> {
    let base = LogPosition { index: 1, term: 1 };
    let hard_state = HardState { term: 1, vote: 1, commit: 9 };
    let header = Header { number: 1, salt: 2, base, hard_state, resets: true, is_compressed: true };
    let entry = |index| LogEntry { index, term: 1, kind: 0, data: Bytes::from_static(b"data") };
    let record = |is_last, entries: Vec<LogEntry>| {
        let record = Record { is_last, hard_state, entries: entries.into() };
        let link = Link { previous: 1, salt: 2, durable_end: 72 };
        let (head, mut bytes) = record.encode(link, Some(&mut Compressor::default()));
        bytes.truncate(RecordHead::BYTES + head.length as usize);
        bytes
    };
    let large = LogEntry { data: "large data".repeat(300).into(), ..entry(3) };
    let [plain, compressed] = [entry(3), large].map(|second| record(false, vec![entry(2), second]));
    vec![header.encode(), plain, compressed, record(true, vec![])]
}

fn logs(commands: &[Command]) -> Vec<Vec<u8>> {
    let log = |applied: u64, entries: usize| {
        let mut seed = Vec::new();
        // Applied, then term, vote and commit, then base index and base term.
        for number in [applied, 1, 1, applied, 1, 1] {
            seed.extend_from_slice(&number.to_be_bytes());
        }
        put_short_bytes(&mut seed, &alone());
        for command in commands.iter().take(entries) {
            seed.push(0);
            seed.extend_from_slice(&1_u64.to_be_bytes());
            let entry = entry(Caller::Anonymous, command.clone());
            put_short_bytes(&mut seed, entry.get(..250).unwrap_or(&entry));
        }
        seed
    };
    vec![log(1, 0), log(1, 2), log(3, 4)]
}

/// A leader's heartbeat, and one with an entry.
fn packets() -> Vec<Vec<u8>> {
    let entry = peer::Entry { term: 2, kind: 0, data: b"entry".to_vec().into() };
    let append = |index, entries| peer::Message {
        kind: 3,
        term: 2,
        index,
        log_term: 1,
        entries,
        ..Default::default()
    };
    let heartbeat = peer::Message { kind: 8, term: 2, commit: 5, ..Default::default() };
    let packet =
        |message| peer::Packet { messages: vec![message], ..Default::default() }.encode_to_vec();
    let framed = |packet: Vec<u8>| [&(packet.len() as u16).to_be_bytes()[..], &packet].concat();
    let both = [heartbeat, append(5, vec![entry])].map(|message| framed(packet(message)));
    vec![both[0].clone(), both.concat()]
}

fn identity() -> Vec<Vec<u8>> {
    let name = "default".to_owned();
    let identity = Identity { format: 1, cluster_id: 5, member_id: 6, name };
    let sealed = serde_json::json!({ "identity": identity, "checksum": 1 });
    vec![serde_json::to_vec(&identity).expect("it is JSON"), sealed.to_string().into_bytes()]
}

/// Messages behind their lengths, in frames.
fn framed() -> Vec<Vec<u8>> {
    let message = |len: u32| {
        let zeroes = vec![0; len as usize];
        [&[0][..], &len.to_be_bytes(), &zeroes].concat()
    };
    let frames = |limit: u16, parts: &[&[u8]]| {
        let mut seed = limit.to_be_bytes().to_vec();
        parts.iter().for_each(|part| put_short_bytes(&mut seed, part));
        seed
    };
    let two = [message(3), message(200)].concat();
    let (head, tail) = two.split_at(10);
    vec![frames(300, &[&two]), frames(100, &[head, tail]), frames(0, &[&message(0)])]
}

/// Two calls with a good or a bad authority. The first has padding, a priority and a CONTINUATION.
fn header_blocks() -> Vec<Vec<u8>> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let seed = |authority: u8| {
        let first = frame(1, 0x28, 1, b"\x01\0\0\0\0\x10\x3f\xe1\x1f\x83\0");
        let rest = frame(9, 4, 1, &[0x41, 1, authority, 0x10, 1, b'k', 0x81, 0x1f]);
        [vec![6], first, rest, frame(0, 1, 1, b"data"), frame(1, 5, 3, b"\x83\xbe")].concat()
    };
    vec![seed(b'a'), seed(b'/')]
}

/// Two transactions in JSON, and a text frame, a ping and a close frame.
fn gateway() -> Vec<Vec<u8>> {
    let json = r#"5{"compare":[{"result":"LESS","version":"1e2","x":"\""}],
        "success":[{"requestPut":{"key":"YQ==","lease":-1,"prev_kv":true}},{"request_txn":{}}]} {}"#;
    vec![json.into(), b"\x02\x81\x82mask{}\x89\x81maskp\x88\x80mask".into()]
}

fn environment() -> Vec<Vec<u8>> {
    let line = |name: &str, value: &str| format!("{name}={value}\n");
    let defaults: String = TABLE.iter().map(|row| line(row.name, row.default)).collect();
    let in_a_file = format!("METASTORE_ENV_FILE=there\n\0# all of them\n{defaults}");
    let each = TABLE.iter().map(|row| line(row.name, row.default).into_bytes());
    let others = ["ETCD_NAME=a\n", "METASTORE_SERVICE_HOST=10.0.0.1\n", "METASTORE_NAM=a\n"];
    let others = others.map(|text| text.as_bytes().to_vec());
    each.chain(others).chain([defaults.into_bytes(), in_a_file.into_bytes()]).collect()
}

/// Each alone, and all behind each other.
fn transactions() -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    let mut seeds = Vec::new();
    for txn in messages::txns() {
        let bytes: Bytes = txn.encode_to_vec().into();
        let mut alone = Vec::new();
        put_bytes(&mut alone, &bytes);
        put_bytes(&mut all, &bytes);
        seeds.push(alone);
    }
    seeds.push(all);
    seeds
}

/// The stored list of members with the only one.
fn alone() -> Bytes {
    members::encode(&Members { voters: vec![1], learners: Vec::new() })
}
