//! A wrong clock gives no other moment, and deletes nothing.

use std::path::PathBuf;
use std::time::Duration;

use metastore_backups::{Catalog, now_ms, shown_time};
use metastore_tests::client::Client;
use metastore_tests::client::requests::{delete, put};
use metastore_tests::cluster::{Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, ShiftedClock, core_binary};
use metastore_tests::rounds::{rounds, seconds};
use metastore_tests::seed::seeded;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use super::mock::Mock;
use super::remote::{Remote, warning};
use super::servers::Server;
use crate::harness::{Bucket, LIMIT, Ran, refused_restore, restore, run, temporary, text};

const MONTH_S: i64 = 30 * 24 * 3600;

/// A time between two writes.
async fn pause() -> String {
    sleep(Duration::from_millis(5)).await;
    let time = shown_time(now_ms());
    sleep(Duration::from_millis(5)).await;
    time
}

#[tokio::test]
async fn the_backup_of_a_follower_whose_clock_is_behind_is_not_taken_for_an_earlier_time() {
    let remote = Remote::s3(&Mock::start().address, &[]);
    let clock = ShiftedClock::new();
    let mut members = Members::start(3, &[]).await;
    let follower = (members.leader().await + 1) % 3;
    clock.set(-300);
    members.cores[follower].kill();
    clock.with(&[]).into_iter().for_each(|(name, value)| members.cores[follower].set(name, value));
    members.cores[follower].restart().await;
    let leader = members.leader().await;
    let client = members.client(leader);
    let _sidecar = remote.sidecar(&members.cores[leader], &[]).await;
    remote.has(1).await;
    remote.has(client.set("key", "wanted").await).await;
    let time = pause().await;
    client.delete(delete("key")).await.unwrap();
    remote.has(client.revision().await).await;
    let behind = remote.sidecar(&members.cores[follower], &clock.with(&[])).await;
    warning(&behind, &["the clock of this host is", "behind"]).await;
    let shifted = Remote::new(&remote.url, &remote.variables(&clock.with(&[])));
    shifted.command(&members.cores[follower], &["backup"]).await.succeeded();
    assert_eq!(
        remote.restore(&["--to-time", &time]).await.core.client().value("key").await,
        "wanted"
    );
}

#[tokio::test]
async fn a_clock_that_is_a_month_off_deletes_no_log_and_its_times_are_refused() {
    for shift_s in [-MONTH_S, MONTH_S] {
        let bucket = Bucket::new();
        let clock = ShiftedClock::new();
        let core = Core::start_with(&clock.with(&[])).await;
        let _sidecar =
            bucket.sidecar(&core, &clock.with(&[("METASTORE_BACKUP_INTERVAL", "1s")])).await;
        bucket.has(1).await;
        let client = core.client();
        let newest = async || bucket.files_in("backups").pop();
        bucket.has(client.set("key", "before").await).await;
        let before = pause().await;
        let revision = client.set("key", "2").await;
        clock.set(shift_s);
        // Core reads the clock in each iteration.
        client.set("key", "3").await;
        client.set("key", "4").await;
        let during = pause().await;
        for _ in 0..3 {
            let known = newest().await;
            client.set("key", "5").await;
            eventually("a backup is made", LIMIT, async || (newest().await != known).then_some(()))
                .await;
        }
        clock.set(0);
        // A backup may have this revision first. The name of a segment has its revision.
        let after = client.set("key", "after").await.to_string();
        let has_it = |it: &PathBuf| text(it).rsplit('-').nth(1) == Some(&after);
        let is_logged = async || bucket.files_in("log").iter().any(has_it).then_some(());
        eventually("the log has the last write", LIMIT, is_logged).await;
        for target in [["--to-time", &before], ["--to-revision", &(revision - 1).to_string()]] {
            assert_eq!(
                restore(&bucket.url, &target, &[]).await.core.client().value("key").await,
                "before"
            );
        }
        refused_restore(&bucket.url, &["--to-time", &during])
            .await
            .assert_refused(64, &["uncertain time"]);
    }
}

/// The revision that the refusal of a time gives after `basis`, and the command for it.
fn choice<'r>(refused: &'r Ran, basis: &str) -> (i64, Vec<&'r str>) {
    refused.assert_refused(64, &[basis]);
    let rest = refused.output.split_once(&format!("{basis} it is revision ")).unwrap().1;
    let (revision, rest) = rest.split_once(": `").unwrap();
    (revision.parse().unwrap(), rest.split('`').next().unwrap().split(' ').collect())
}

#[tokio::test]
async fn a_shared_clock_that_was_ahead_and_is_corrected_gives_no_old_moment() {
    let mock = Mock::start();
    let clock = ShiftedClock::new();
    let remote = Remote::s3(&mock.address, &[]);
    let mut core = Core::start_with(&clock.with(&[])).await;
    let client = core.client();
    let mut sidecar = remote.sidecar(&core, &clock.with(&[])).await;
    remote.has(1).await;
    let first = client.set("key", "first").await;
    let mut last = 0;
    remote.has(first).await;
    // No sidecar sees the two clocks differ, and core reads the object store's again.
    for shift_s in [7200, 0] {
        drop(sidecar);
        core.kill();
        clock.set(shift_s);
        mock.set_skew(shift_s);
        core.restart().await;
        sidecar = remote.sidecar(&core, &clock.with(&[])).await;
        let shown_ms = || now_ms() + 1000 * shift_s;
        let since_ms = shown_ms();
        let is_quiet = |catalog: &Catalog| {
            catalog.heartbeats().iter().any(|it| (since_ms..shown_ms()).contains(&it.until_ms))
        };
        remote.wait_until("a heartbeat has the new time", is_quiet).await;
        for _ in 0..if shift_s == 0 { 0 } else { 20 } {
            last = core.client().set("key", "ahead").await;
        }
        remote.has(last).await;
    }
    for has_write in [false, true] {
        if has_write {
            last = core.client().set("key", "corrected").await;
            remote.has(last).await;
        }
        let refused = remote.attempt("restore", &remote.url, &["--to-time", &pause().await]).await;
        assert_eq!(choice(&refused, "before it went back").0, first);
        assert_eq!(choice(&refused, "after it went back").0, last);
    }
}

#[tokio::test]
async fn an_uncertain_time_names_the_revision_by_each_clock_and_its_command() {
    for skew_s in [4, -4, 20] {
        let mock = Mock::start();
        let core = Core::start().await;
        mock.set_skew(skew_s);
        let remote = Remote::s3(&mock.address, &[("METASTORE_BACKUP_LOG_INTERVAL", "100ms")]);
        let sidecar = remote.sidecar(&core, &[]).await;
        let mut moments = Vec::new();
        warning(&sidecar, &["the clock of this host is"]).await;
        remote.has(1).await;
        for _ in 0..(5 * skew_s.abs() + 15) {
            write(&core.client(), &mut moments).await;
        }
        remote.has(moments.last().unwrap().revision).await;
        let wanted = &moments[if skew_s > 0 { moments.len() - 5 } else { 5 }];
        let data = temporary();
        let time = shown_time(wanted.unix_ms);
        let data_dir = data.path().join("data");
        let arguments = ["restore", &remote.url, "--to-time", &time, "--data-dir", text(&data_dir)];
        let refused = run(&core_binary(), &arguments, &remote.variables(&[])).await;
        let (by_leader, command) = choice(&refused, "by the leader's clock");
        let by_store = choice(&refused, "by the object store's clock").0;
        assert_eq!((by_leader, by_leader.cmp(&by_store)), (wanted.revision, skew_s.cmp(&0)));
        let restored = run(&core_binary(), &command[1..], &remote.variables(&[])).await;
        restored.assert_refused(0, &[&format!("restored revision {by_leader} "), text(&data_dir)]);
    }
}

/// The value of the key `count` just after a write.
struct Moment {
    unix_ms: i64,
    revision: i64,
    count: String,
}

async fn write(client: &Client, moments: &mut Vec<Moment>) {
    let count = moments.len().to_string();
    let request = put("count", &count);
    let put =
        eventually("a write succeeds", LIMIT, async || client.put(request.clone()).await.ok())
            .await;
    sleep(Duration::from_millis(5)).await;
    moments.push(Moment { unix_ms: now_ms(), revision: put.header.unwrap().revision, count });
    sleep(Duration::from_millis(200)).await;
}

#[tokio::test]
#[ignore = "builds versitygw, and takes ten minutes: make test-backups"]
async fn after_faults_with_shifted_clocks_each_moment_restores_equal_or_is_refused() {
    let Some(server) = Server::s3().await else { return };
    let often = [("METASTORE_BACKUP_INTERVAL", "20s"), ("METASTORE_BACKUP_LOG_INTERVAL", "2s")];
    let remote = Remote::s3(&server.address, &often);
    let mut rng = seeded();
    let list = list(3);
    let clocks = [(); 3].map(|()| ShiftedClock::new());
    let cores = (0..3).map(|at| launch(&list, at, &clocks[at].with(&[]))).collect();
    let mut members = Members { list, cores };
    let mut sidecars = Vec::new();
    let mut moments = Vec::new();
    members.ready().await;
    for (core, clock) in members.cores.iter().zip(&clocks) {
        sidecars.push(remote.sidecar(core, &clock.with(&[])).await);
    }
    remote.has(1).await;
    let seconds = seconds(600);
    let until = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < until {
        let at = rng.random_range(0..3);
        let fault = rng.random_range(0..4);
        match fault {
            0 => members.cores[at].kill(),
            1 => sidecars[at].process().kill(),
            _ => clocks[at].set(*[0, 0, 0, -300, -20, 20, 300].choose(&mut rng).unwrap()),
        }
        for _ in 0..rng.random_range(5..40) {
            write(&members.client((at + 1) % 3), &mut moments).await;
        }
        match fault {
            0 => members.cores[at].restart().await,
            1 => sidecars[at] = remote.sidecar(&members.cores[at], &clocks[at].with(&[])).await,
            _ => {}
        }
    }
    remote.has(members.client(0).set("last", "1").await).await;
    let mut refused = 0;
    for round in 0..2 * rounds(30) {
        let Moment { unix_ms, revision, count } = moments.choose(&mut rng).unwrap();
        let time = shown_time(*unix_ms);
        let revision = revision.to_string();
        let target = [["--to-revision", &revision], ["--to-time", &time]][round % 2];
        let ran = remote.attempt("restore", &remote.url, &target).await;
        if ran.code != 0 && round % 2 == 1 {
            ran.assert_refused(64, &["uncertain time"]);
            refused += 1;
        } else {
            assert_eq!(
                remote.restore(&target).await.core.client().value("count").await,
                **count,
                "{target:?}"
            );
        }
    }
    eprintln!("{} writes; of {} times, {refused} were refused", moments.len(), rounds(30));
    assert!(refused < rounds(30));
}
