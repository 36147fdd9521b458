//! In each incident, every member that responds names the member and the cause, and is green again
//! within a minute of the repair.

use std::time::Duration;

use metastore_messages::etcdserverpb::CompactionRequest;
use metastore_tests::backups::remote::report;
use metastore_tests::eventually::eventually;
use metastore_tests::member::sidecar_binary;
use metastore_tests::relay::Network;
use metastore_tests::skip::skip;
use serde_json::Value;
use tokio::time::Instant;

use super::site::{MINUTE, Plan, Site, until};
use crate::harness::throttle::Throttle;

/// What every member must find.
struct Expected {
    /// A member may see one cause in several ways, each with its own kind.
    kinds: &'static [&'static str],
    members: Who,
    /// Part of the evidence or the advice.
    words: &'static str,
    /// The time after which the rule applies.
    threshold_s: u64,
}

#[derive(Clone, Copy)]
enum Who {
    These(&'static [&'static str]),
    Cluster,
    /// Each member reports its own failure.
    Reporter,
}

const M0: Who = Who::These(&["m0"]);
const M2: Who = Who::These(&["m2"]);
const ALL: Who = Who::These(&["m0", "m1", "m2"]);

const fn finds(
    kinds: &'static [&'static str],
    members: Who,
    words: &'static str,
    threshold_s: u64,
) -> Expected {
    Expected { kinds, members, words, threshold_s }
}

/// One test for each row: its plan, what it causes, what every member finds, and the repair.
macro_rules! incidents {
    ($($name:ident: $plan:expr, |$site:ident| $cause:expr, $expected:expr, $repair:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let mut site = Site::start($plan).await;
            let $site = &mut site;
            $cause;
            all_find($site, &$expected).await;
            $repair;
            $site.turns_green(MINUTE).await;
            // The report that `status` reads is up to a second older than `/health`.
            let passes = async || ($site.status(1, "--check").await.0 == 0).then_some(());
            eventually("the check passes", Duration::from_secs(2), passes).await;
        }
    )*};
}

incidents! {
    a_wrong_mtu: Plan::default(),
        |site| site.relays.set(2, Network { piece_bytes_max: 1400, ..Network::WHOLE }),
        finds(&["member_stalled"], M2, "MTU", 10),
        site.relays.set(2, Network::WHOLE);
    a_firewall_in_one_direction: Plan::default(),
        |site| site.relays.set(2, Network::NO_INGRESS),
        finds(&["member_unreachable", "link_broken"], M2, "peer port", 20),
        site.relays.set(2, Network::WHOLE);
    an_expired_certificate: Plan { has_tls: true, ..Plan::default() },
        |site| site.certify(2, Duration::from_secs(15)),
        finds(&["certificate_expired"], M2, "METASTORE_PEER_CERT_FILE has expired", 15),
        site.certify(2, 100_000 * MINUTE);
    the_leaders_sidecar_is_lost: Plan::default(),
        |site| site.sidecars[0].process().kill(),
        finds(&["sidecar_lost"], M0, "heard nothing from its sidecar", 30),
        restart_sidecar(site).await;
    a_store_near_its_quota: Plan { core: &[("METASTORE_QUOTA_BACKEND_BYTES", "32MiB")], ..Plan::default() },
        |site| fill(site).await,
        finds(&["quota_almost_full"], Who::Cluster, "Most of it is history, and the retention", 0),
        compact(site).await;
    a_follower_with_a_slow_disk: Plan::default(),
        |site| site.disks[2].delay_syncs(2500),
        finds(&["slow_disk"], M2, "for a sync; another member's takes", 30),
        site.disks[2].delay_syncs(0);
    all_disks_are_slow: Plan::default(),
        |site| site.disks.iter().for_each(|disk| disk.delay_syncs(400)),
        finds(&["slow_disk"], ALL, "for a sync", 30),
        site.disks.iter().for_each(|disk| disk.delay_syncs(0));
    a_throttled_leader: Plan::default(),
        |site| if !throttle(site, 2) { return },
        finds(&["cpu_throttled"], M0, "CPU limit", 30),
        site.throttle = None;
    a_leader_with_almost_no_cpu: Plan::default(),
        |site| if !throttle(site, 1) { return },
        finds(&["cpu_throttled"], M0, "CPU limit", 30),
        site.throttle = None;
    a_follower_loses_packets: Plan::default(),
        |site| site.relays.set(2, Network { lost_percent: 25, ..Network::WHOLE }),
        finds(&["slow_network", "calls_time_out"], M2, "packet loss", 30),
        site.relays.set(2, Network::WHOLE);
    a_distant_leader: Plan::default(),
        |site| site.relays.set(0, Network { incoming: FAR, outgoing: FAR, ..Network::WHOLE }),
        finds(&["slow_network"], M0, "between it and m1, m2 takes", 30),
        site.relays.set(0, Network::WHOLE);
    backups_fail: Plan { has_backups: true, sidecar: BACKUPS, ..Plan::default() },
        |site| hide_backups(site).await,
        finds(&["backup_failing"], Who::Reporter, "", 20),
        show_backups(site);
    a_clock_is_ahead: Plan { has_clock: true, ..Plan::default() },
        |site| site.clock.set(600),
        finds(&["clock_skew"], M2, "min", 0),
        site.clock.set(0);
}

const FAR: Option<Duration> = Some(Duration::from_millis(100));
const BACKUPS: &[(&str, &str)] =
    &[("METASTORE_BACKUP_INTERVAL", "10s"), ("METASTORE_BACKUP_LOG_INTERVAL", "1s")];

async fn all_find(site: &mut Site, expected: &Expected) {
    let Expected { kinds, members, words, threshold_s } = *expected;
    let caused = Instant::now();
    let deadline = caused + Duration::from_secs(threshold_s) + MINUTE;
    for index in 0..3 {
        if site.sidecars[index].process().has_ended().is_some() {
            continue;
        }
        let names: Vec<Value> = match members {
            Who::These(names) => names.iter().map(|name| (*name).into()).collect(),
            Who::Cluster => vec![Value::Null],
            Who::Reporter => vec![format!("m{index}").into()],
        };
        let is_cause = |finding: &Value| {
            let text = format!("{} {}", finding["evidence"], finding["advice"]);
            let is_problem = finding["level"] != "notice";
            kinds.iter().any(|kind| finding["kind"] == *kind) && is_problem && text.contains(words)
        };
        let is_complete = |found: &[Value]| {
            let is_named =
                |name: &Value| found.iter().any(|it| is_cause(it) && it["member"] == *name);
            names.iter().all(is_named) && found.first().is_some_and(is_cause)
        };
        let what = format!("{kinds:?} of {names:?} in the first place");
        until(&site.sidecars[index], &what, deadline, is_complete).await;
        let shown = eventually("status and the metrics show it too", MINUTE, async || {
            let (code, text) = site.status(index, "--check").await;
            let metrics = site.sidecars[index].probe("/metrics").await.body;
            let is_shown = |kind: &&str| {
                text.contains(&format!("findings.md#{kind}"))
                    && metrics.contains(&format!("metastore_finding{{kind=\"{kind}\""))
            };
            (code == 1 && kinds.iter().any(is_shown)).then_some(text)
        })
        .await;
        assert!(!shown.contains(" HEALTHY ") || shown.contains("NOT HEALTHY"), "{shown}");
        eprintln!("after {:.0?}: {shown}", caused.elapsed());
    }
}

async fn restart_sidecar(site: &mut Site) {
    let sidecar = &mut site.sidecars[0];
    sidecar.launch_again(&sidecar_binary());
    let connect = async || tokio::net::TcpStream::connect(sidecar.address()).await.ok();
    eventually("the sidecar listens", MINUTE, connect).await;
}

/// Overwrites one key until the store has about 90 % of its quota.
async fn fill(site: &mut Site) {
    site.stop_clients();
    let client = site.members.client(0);
    for _ in 0..60 {
        client.set("large", "v".repeat(500_000)).await;
    }
}

async fn compact(site: &Site) {
    let client = site.members.client(0);
    let revision = client.set("large", "").await;
    client.compact(CompactionRequest { revision, physical: false }).await.unwrap();
}

/// Limits the CPU of `m0`, or skips the test.
fn throttle(site: &mut Site, percent: u32) -> bool {
    site.throttle = Throttle::new(site.members.cores[0].process().pid(), percent);
    if site.throttle.is_none() {
        skip("it needs the right to make a cgroup with a CPU limit");
    }
    site.throttle.is_some()
}

/// Puts a file in place of the directory, because permissions do not stop root.
async fn hide_backups(site: &Site) {
    for sidecar in &site.sidecars {
        eventually("the member knows a backup", MINUTE, async || {
            report(sidecar).await["backup"]["backup_age_ms"].as_u64()
        })
        .await;
    }
    std::fs::rename(site.backups(), site.backups().with_extension("hidden")).unwrap();
    std::fs::write(site.backups(), "").unwrap();
}

fn show_backups(site: &Site) {
    std::fs::remove_file(site.backups()).unwrap();
    std::fs::rename(site.backups().with_extension("hidden"), site.backups()).unwrap();
}
