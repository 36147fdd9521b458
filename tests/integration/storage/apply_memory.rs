//! Applying an entry takes bounded memory. The test draws stores with small and large keys and
//! values, and commands that touch all of their keys, and counts the bytes that apply allocates.

use std::sync::Arc;

use bytes::Bytes;
use metastore_core::raft::{Committed, payload};
use metastore_core::replica::{Proposer, Replay, WriteSizes, bootstrap};
use metastore_core::store::Store;
use metastore_core::store::engine::rocks::{OpenMode, RocksEngine};
use metastore_domain::auth::{Auth, Role, Row, Tables, User};
use metastore_domain::cluster::member::Member;
use metastore_domain::command::{AuthChange, DeleteRange, Operation, Put, Txn};
use metastore_domain::{Command, KeyRange};
use metastore_tests::seed::seeded;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

/// The keys of the store have the first two leases, and the commands move keys to the third.
const LEASES: [i64; 3] = [1, 2, 3];
const LIST_OPERATIONS_MAX: usize = 128;
/// The summary of the changed keys for watchers has a bound of its own, which no scale lowers.
const FOOTPRINT_BYTES: usize = 5 << 18;

/// The thresholds of core, and the sizes of the inputs that exceed them many times.
struct Scale {
    sizes: WriteSizes,
    store_bytes: usize,
    keys_max: usize,
    long_key_bytes: usize,
    large_value_bytes: usize,
    /// The most operations in a transaction with nested transactions.
    operations_max: usize,
}

#[derive(Debug, Clone, Copy)]
struct Data {
    keys: usize,
    key_bytes: usize,
    value_bytes: usize,
    /// This many adjacent keys have the same lease.
    lease_run: usize,
}

#[derive(Debug, Clone, Copy)]
enum Write {
    DeleteSlice,
    DeleteRest,
    DeleteKey,
    KeepValue,
    Overwrite,
}

/// What a case does: the revocation of a lease, or a transaction with these writes in turn.
type Plan = Option<&'static [Write]>;

const PLANS: [Plan; 7] = [
    None,
    Some(&[Write::DeleteSlice]),
    Some(&[Write::DeleteRest]),
    Some(&[Write::DeleteKey]),
    Some(&[Write::KeepValue]),
    Some(&[Write::Overwrite]),
    Some(&[Write::DeleteSlice, Write::KeepValue, Write::Overwrite, Write::DeleteKey]),
];

#[derive(Debug, Clone, Copy)]
enum Bulk {
    ManyRows,
    LongKeys,
    LargeValues,
}

impl Data {
    fn draw(scale: &Scale, bulk: Bulk, rng: &mut StdRng) -> Self {
        let mut up_to = |most: usize| rng.random_range(most * 3 / 4..most);
        let (key_bytes, value_bytes) = match bulk {
            Bulk::ManyRows => (up_to(40), up_to(scale.sizes.apart_bytes)),
            Bulk::LongKeys => (up_to(scale.long_key_bytes), up_to(10)),
            Bulk::LargeValues => (up_to(40), up_to(scale.large_value_bytes)),
        };
        let keys = scale.keys_max.min(scale.store_bytes / (key_bytes + value_bytes));
        let lease_run = *[1, 2, scale.sizes.part_keys * 3 / 2].choose(rng).unwrap();
        Self { keys, key_bytes, value_bytes, lease_run }
    }

    fn key(&self, number: usize) -> Bytes {
        let mut key = prefix(number).to_vec();
        key.resize(self.key_bytes, b'k');
        key.into()
    }

    fn put(&self, number: usize) -> Put {
        Put {
            key: self.key(number),
            value: vec![number as u8; self.value_bytes].into(),
            lease: LEASES[number / self.lease_run % 2],
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        }
    }
}

fn prefix(number: usize) -> Bytes {
    format!("{number:08}").into()
}

fn txn(success: Vec<Operation>) -> Txn {
    Txn { compare: Vec::new(), success, failure: Vec::new() }
}

/// A transaction that divides the keys among its operations, as many as fit into a request.
fn draw_txn(scale: &Scale, data: Data, writes: &[Write], rng: &mut StdRng) -> Txn {
    let names_keys = writes.iter().any(|it| !matches!(it, Write::DeleteSlice | Write::DeleteRest));
    let fitting = if names_keys { scale.large_value_bytes / data.key_bytes } else { usize::MAX };
    let wanted = *[LIST_OPERATIONS_MAX, scale.operations_max].choose(rng).unwrap();
    let count = wanted.min(data.keys).min(fitting.max(LIST_OPERATIONS_MAX));
    let prev_kv = rng.random_bool(0.7);
    let delete = |range| Operation::DeleteRange(DeleteRange { range, prev_kv });
    let operation = |(index, write): (usize, &Write)| {
        let first = index * data.keys / count;
        let end = prefix((index + 1) * data.keys / count);
        let put = Put { value: Bytes::new(), lease: LEASES[2], prev_kv, ..data.put(first) };
        match write {
            Write::DeleteSlice => delete(KeyRange::between(prefix(first), Some(end))),
            Write::DeleteRest => delete(KeyRange::between(prefix(first), None)),
            Write::DeleteKey => delete(KeyRange::single(put.key)),
            Write::KeepValue => Operation::Put(Put { ignore_value: true, ..put }),
            Write::Overwrite => Operation::Put(put),
        }
    };
    let mut operations: Vec<_> = (0..count).zip(writes.iter().cycle()).map(operation).collect();
    if rng.random() {
        operations.shuffle(rng);
    } else {
        operations.reverse();
    }
    // The limit of a list is shared with the lists that contain it.
    while operations.len() > LIST_OPERATIONS_MAX {
        operations = operations.chunks(16).map(|it| Operation::Txn(txn(it.to_vec()))).collect();
    }
    txn(operations)
}

fn entry(replay: &Replay, command: Command) -> Vec<Committed> {
    let index = replay.applied().index + 1;
    let proposal = Proposer { member: 1, boot: 1 }.proposal(index, command);
    vec![Committed { index, term: 1, payload: payload::encode(&proposal).into() }]
}

fn fill(replay: &mut Replay, data: Data) {
    let grants = LEASES.map(|id| Command::LeaseGrant { id, ttl: 60 });
    let step = ((1 << 20) / (data.key_bytes + data.value_bytes)).clamp(1, LIST_OPERATIONS_MAX);
    let puts = (0..data.keys).step_by(step).map(|first| {
        let numbers = first..data.keys.min(first + step);
        Command::Txn(txn(numbers.map(|it| Operation::Put(data.put(it))).collect()))
    });
    for command in grants.into_iter().chain(puts) {
        replay.apply(entry(replay, command)).unwrap();
    }
}

/// Applies one command to a new store, and describes it if it has taken too much memory.
fn excess(scale: &Scale, data: Data, plan: Plan, rng: &mut StdRng) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(&directory.path().join("state"), OpenMode::Create, 8 << 20);
    let store = Store::new(Arc::new(engine.unwrap()));
    bootstrap(&store, vec![Member { id: 1, ..Member::default() }]).unwrap();
    let mut replay = Replay::with_sizes(&store, scale.sizes).unwrap();
    fill(&mut replay, data);

    let command = match plan {
        Some(writes) => Command::Txn(draw_txn(scale, data, writes, rng)),
        None => Command::LeaseRevoke { id: LEASES[0], limit: Command::ALL_KEYS },
    };
    // The bound depends on the thresholds and on the request, and on no other size of the store
    // than that of one value.
    let WriteSizes { part_keys, part_bytes, .. } = scale.sizes;
    let bound = 12 * part_bytes
        + 2000 * part_keys
        + 6 * command.entry_bytes() as usize
        + 4 * data.value_bytes
        + FOOTPRINT_BYTES;
    let revision = replay.machine().revision;
    let entries = entry(&replay, command);
    let taken = allocation_counter::measure(|| replay.apply(entries).unwrap()).bytes_max as usize;
    assert_eq!(replay.machine().revision, revision + 1, "{plan:?} on {data:?}");
    let case = format!("{plan:?} on {data:?}: {} KiB of {} KiB", taken >> 10, bound >> 10);
    eprintln!("{case}");
    (taken > bound).then_some(case)
}

fn assert_bounded(scale: &Scale) {
    let mut rng = seeded();
    let mut excesses = Vec::new();
    for plan in PLANS {
        for bulk in [Bulk::ManyRows, Bulk::LongKeys, Bulk::LargeValues] {
            let data = Data::draw(scale, bulk, &mut rng);
            excesses.extend(excess(scale, data, plan, &mut rng));
        }
    }
    assert!(excesses.is_empty(), "{excesses:#?}");
}

#[test]
fn with_small_thresholds_no_command_takes_memory_for_the_data_that_it_touches() {
    assert_bounded(&Scale {
        sizes: WriteSizes { part_keys: 32, part_bytes: 16 << 10, apart_bytes: 512 },
        store_bytes: 4 << 20,
        keys_max: 3000,
        long_key_bytes: 2 << 10,
        large_value_bytes: 32 << 10,
        operations_max: 1024,
    });
}

#[test]
fn with_the_real_thresholds_no_command_takes_memory_for_the_data_that_it_touches() {
    assert_bounded(&Scale {
        sizes: WriteSizes::USUAL,
        store_bytes: 200 << 20,
        keys_max: 50_000,
        long_key_bytes: 16 << 10,
        large_value_bytes: 1_500_000,
        operations_max: 15_000,
    });
}

#[test]
fn deleting_a_role_that_all_users_hold_takes_at_most_twice_their_size() {
    const USERS: usize = 20_000;
    // Besides the deleted role, the users hold none, the same one, or one each.
    for other_roles in [0, 1, USERS] {
        let names = (0..other_roles).map(|it| it.to_string()).chain(["all".to_owned()]);
        let roles = names.map(|name| Row::Role(name.into(), Some(Role::default())));
        let users = (0..USERS).map(|number| {
            let other = number.checked_rem(other_roles).map(|it| it.to_string());
            let roles = other.into_iter().chain(["all".to_owned()]).collect();
            let user = User { password: None, roles, since: 1 };
            Row::User(number.to_string().into(), Some(user.into()))
        });
        let tables = Arc::new(Tables::restore(&roles.chain(users).collect::<Vec<_>>()));
        let mut auth = Auth { tables: Arc::clone(&tables), ..Auth::default() };
        let delete = AuthChange::DeleteRole { name: "all".into() };
        let taken = allocation_counter::measure(|| drop(auth.change(delete).unwrap())).bytes_max;
        assert!(auth.tables.users().all(|(_, user)| !user.roles.contains("all")));
        let case = format!("{other_roles} other roles: {taken} bytes for {}", tables.bytes());
        eprintln!("{case}");
        assert!(taken as usize <= 2 * tables.bytes(), "{case}");
    }
}
