//! Clients vanish from a volume that is full of small values, and their leases end. Such a value is
//! copied when it ends: there is not enough free space for all of them at once.

use std::path::Path;
use std::time::{Duration, Instant};

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{Operation, put, txn};
use metastore_tests::client::{CallResult, Client, numbered};
use metastore_tests::data::count;
use metastore_tests::eventually::eventually;
use metastore_tests::filler::free_bytes;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::volume::Volume;
use pb::alarm_request::AlarmAction::Get;
use rand::Rng;
use tokio::task::JoinSet;

const VOLUME_MIB: u64 = 512;
const VALUE_BYTES: usize = 100;
const TXN_PUTS: usize = 128;
const WRITERS: usize = 4;
/// Keys that no lease has.
const KEPT: usize = 100;
/// Renewed while the volume fills.
const TTL: i64 = 15;
const RENEWED_EACH: Duration = Duration::from_secs(3);
const LIMIT: Duration = Duration::from_secs(300);
/// If the volume fills even for a moment, a flush may fail, which ends core.
const FREE_MIN: u64 = 8 << 20;
const SETTINGS: [(&str, &str); 3] = [
    // As if another program had taken the space of the ballast.
    ("METASTORE_BALLAST_BYTES", "0"),
    ("METASTORE_OBSERVE_INTERVAL", "200ms"),
    ("METASTORE_KEEP_DURATION", "1s"),
];

async fn put_some(
    client: Client,
    numbers: std::ops::Range<usize>,
    leases: Vec<i64>,
) -> CallResult<()> {
    let put = |number: usize| {
        let mut value = vec![0; VALUE_BYTES];
        rand::rng().fill_bytes(&mut value);
        let lease = leases[number % leases.len()];
        pb::PutRequest { lease, ..put(numbered("k", number), value) }.op()
    };
    client.txn(txn(numbers.map(put))).await.map(drop)
}

/// Keeps the leases alive. It has no end.
async fn renew(client: &Client, leases: &[i64]) {
    let mut times = tokio::time::interval(RENEWED_EACH);
    loop {
        times.tick().await;
        client.keep_alive(leases).await.expect("they live");
    }
}

/// Puts until there is no free space. Returns how many.
async fn fill(client: &Client, leases: &[i64]) -> usize {
    let mut puts = JoinSet::new();
    let mut next = 0;
    loop {
        puts.spawn(put_some(client.clone(), next..next + TXN_PUTS, leases.to_vec()));
        next += TXN_PUTS;
        if puts.len() == WRITERS
            && let Err(status) = puts.join_next().await.expect("some").expect("no panic")
        {
            assert_eq!(status.message(), "etcdserver: mvcc: database space exceeded");
            puts.join_all().await;
            return next;
        }
    }
}

/// Waits until at most `most` keys are there. Core must not end meanwhile.
async fn fall_to(core: &mut Core, most: usize) {
    let client = core.client();
    eventually(&format!("{most} keys are left"), LIMIT, async || {
        let ended = core.process().has_ended();
        assert!(ended.is_none(), "core ended: {ended:?}");
        (count(&client, "k/").await <= most as i64).then_some(())
    })
    .await;
}

/// Lowers `least` to the free bytes of the volume, 200 times a second. It has no end.
async fn watch_space(volume: &Path, least: &mut u64) {
    let mut times = tokio::time::interval(Duration::from_millis(5));
    loop {
        times.tick().await;
        *least = free_bytes(volume).min(*least);
    }
}

async fn leases_end(number: usize) {
    let Some(volume) = Volume::new(VOLUME_MIB, "leases on a full volume") else { return };
    let mut core = Core::launch_on(&volume.path().join("data"), &SETTINGS);
    core.ready().await;
    let _sidecar = Sidecar::start(&core, &SETTINGS).await;
    let client = core.client();
    for number in 0..KEPT {
        client.set(numbered("kept", number), "1").await;
    }
    // All at once: one after the other, the first would end before the last is granted.
    let grants = std::iter::repeat_n(client.clone(), number);
    let grants: JoinSet<i64> = grants.map(async |client| client.granted(TTL).await).collect();
    let leases = grants.join_all().await;
    let filled = tokio::select! {
        filled = fill(&client, &leases) => filled,
        () = renew(&client, &leases) => unreachable!(),
    };
    let began = Instant::now();
    let ending = async {
        for most in [filled / 2, 0] {
            // After a restart all leases have their whole time again: they end together.
            core.kill();
            core.restart().await;
            fall_to(&mut core, most).await;
        }
    };
    let path = volume.path();
    let mut least = u64::MAX;
    tokio::select! {
        () = ending => {}
        () = watch_space(&path, &mut least) => unreachable!(),
    }
    let took = began.elapsed();
    let least_mib = least >> 20;
    eprintln!("{filled} keys of {number} leases ended in {took:?}; {least_mib} MiB stayed free");
    assert!(least >= FREE_MIN, "the volume had only {least} free bytes");

    let client = core.client();
    assert_eq!(count(&client, "kept/").await, KEPT as i64);
    eventually("there is free space again", LIMIT, async || {
        client.alarms(Get, pb::AlarmType::None).await.is_empty().then_some(())
    })
    .await;
    client.set("again", "1").await;
    core.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes two minutes: `make abuse` runs it"]
async fn one_lease_ends_as_space_is_freed() {
    leases_end(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes two minutes: `make abuse` runs it"]
async fn a_thousand_leases_end_one_after_the_other() {
    leases_end(1000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes two minutes: `make abuse` runs it"]
async fn leases_with_few_keys_each_leave_free_space_too() {
    leases_end(4000).await;
}
