//! Runs the rounds of a plan in order, and reports each round.

use std::time::{Duration, Instant};

use metastore_messages::etcdserverpb::RangeRequest;
use metastore_tests::client::requests::everything;
use metastore_tests::data::Values;
use metastore_tests::filler;
use metastore_tests::filler::free_bytes;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::rounds::seconds;
use metastore_tests::seed::seeded;
use metastore_tests::volume::{Volume, volume_bytes};

use super::checker::{Checker, peak_mib};
use super::plan::{Attack, Round, VOLUME_MIB, plan};
use super::quiet::Quiet;

/// The ballast of the default pod, and its largest cache. The harness sets a smaller ballast, and
/// no memory limit from which core could derive the cache.
const SETTINGS: [(&str, &str); 2] =
    [("METASTORE_BALLAST_BYTES", "128MiB"), ("METASTORE_BLOCK_CACHE_BYTES", "64MiB")];
const SECONDS: u64 = 20;

/// How long new rounds begin: `METASTORE_TESTS_SECONDS` (`make abuse`), or as usual.
fn span() -> Duration {
    Duration::from_secs(seconds(SECONDS))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_outlives_random_abuse() {
    let plan = plan(seeded());
    let Some(volume) = Volume::new(VOLUME_MIB, "random abuse") else { return };
    let mut core = Core::launch_on(&volume.path().join("data"), &SETTINGS);
    core.ready().await;
    let _sidecar = Sidecar::start(&core, &SETTINGS).await;
    let mut check = Checker::default();
    let mut quiet = Quiet::start(&core);
    let began = Instant::now();
    let span = span();
    for (number, round) in (1..).zip(plan).take_while(|_| began.elapsed() < span) {
        eprintln!("round {number}: {round:?}");
        if let Some(mib) = round.left_mib {
            filler::fill_at_once(&volume.path(), mib << 20);
        }
        let (outcomes, under_way) = round.begin(&core).await;
        check.check(&mut core, &mut quiet).await;
        if !round.kills.is_empty() {
            quiet.expect_silence();
            round.kill(&mut core).await;
        }
        drop(under_way);
        check.serves_again(&mut core, &quiet).await;
        check.takes_puts(&mut core).await;
        eprintln!(
            "round {number}, {:.0} s: {} keys, disk {} %, memory at most {} MiB, p99 {:.0?}; {outcomes:?}",
            began.elapsed().as_secs_f64(),
            keys(&core).await,
            100 - free_bytes(&volume.path()) * 100 / volume_bytes(&volume.path()),
            peak_mib(&mut core),
            check.p99(&quiet),
        );
    }
    let acknowledged = quiet.stop().await;
    eprintln!("{acknowledged} puts of quiet clients acknowledged, none lost");
    eprintln!("their p99 latency: {:.0?}", check.total_p99());
}

/// The number of keys, or why there is none.
async fn keys(core: &Core) -> String {
    let all = RangeRequest { count_only: true, ..everything() };
    let response = core.client().range(all).await;
    response.map_or_else(|status| status.message().to_owned(), |range| range.count.to_string())
}

/// What random rounds have needed most memory for, all at the same time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_has_memory_for_large_values_on_all_their_ways() {
    const BYTES: usize = 1_400 << 10;
    let mut core = Core::start().await;
    Values::of(BYTES).fill(&core.client(), "d", 0..300, |_| 0).await;
    let attacks = vec![
        Attack::HalfSend { puts: 220 },
        Attack::List { times: 10, pace: 0 },
        Attack::List { times: 14, pace: 100_000 },
        Attack::List { times: 4, pace: 1 << 30 },
        Attack::ListInTxn { times: 20, pace: 100_000 },
        Attack::Fill { area: "e", bytes: BYTES, first: 0 },
    ];
    let lasts = Duration::from_secs(6);
    let round = Round { left_mib: None, attacks, lasts, kills: vec![] };
    let (_outcomes, _under_way) = round.begin(&core).await;
    eprintln!("memory at most {} MiB", peak_mib(&mut core));
}
