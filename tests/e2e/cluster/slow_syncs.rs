//! On a disk whose syncs take long they overlap, and still each write waits for a whole one.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use metastore_tests::client::requests::put;
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{self, LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary};
use metastore_tests::skip::skip;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::harness::preload::Preload;

const DELAY: Duration = Duration::from_millis(100);
const CLIENTS: usize = 10;
const PUTS_EACH: usize = 8;

/// A script that runs core with delayed syncs of its log. With -D core keeps the script's pid.
fn slow_core(directory: &Path) -> Option<PathBuf> {
    let script = directory.join("slow-core");
    let delay = DELAY.as_micros();
    let strace = format!(
        "strace -D -f -o /dev/null --seccomp-bpf -e trace=fdatasync,set_robust_list \
         -e inject=fdatasync:delay_exit={delay}"
    );
    if !Command::new("sh").args(["-c", &format!("{strace} true")]).status().unwrap().success() {
        skip("strace cannot run");
        return None;
    }
    let text = format!("#!/bin/sh\nexec {strace} '{}'\n", core_binary().display());
    // A file that this process has open for writing could not be run while another test forks.
    let write = ["-c", "printf %s \"$0\" >\"$1\"", &text];
    assert!(Command::new("sh").args(write).arg(&script).status().unwrap().success());
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).unwrap();
    Some(script)
}

/// Puts keys from number `first` on, from clients that are out of step.
async fn put_many(client: &Client, first: usize) {
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = client.clone();
        let first = first + number * PUTS_EACH;
        clients.spawn(async move {
            for key in first..first + PUTS_EACH {
                let since = Instant::now();
                client.put(put(numbered("k", key), "value")).await.unwrap();
                assert!(since.elapsed() >= DELAY, "a sync from before the put has counted for it");
            }
        });
        sleep(DELAY / CLIENTS as u32).await;
    }
    clients.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn syncs_overlap_and_each_put_waits_for_one_that_began_after_it() {
    let directory = tempfile::tempdir().unwrap();
    let Some(program) = slow_core(directory.path()) else { return };
    for count in [1, 3] {
        let list = cluster::list(count);
        let launch = |index| {
            let data = directory.path().join(format!("{index}-of-{count}"));
            cluster::launch_by(|it| Core::launch_program(&program, &data, it), &list, index, &[])
        };
        let mut members = Members { cores: (0..count).map(launch).collect(), list };
        members.ready().await;
        let leader = &members.cores[members.leader().await];
        let syncs = async || {
            leader.metric::<u32>("etcd_disk_wal_fsync_duration_seconds_count").await.unwrap()
        };
        let mut written = 0;
        eventually("more syncs end than fit one after the other", LIMIT, async || {
            let since = Instant::now();
            let before = syncs().await;
            put_many(&leader.client(), written).await;
            written += CLIENTS * PUTS_EACH;
            (DELAY * (syncs().await - before) > since.elapsed() + 2 * DELAY).then_some(())
        })
        .await;

        members.cores.iter_mut().for_each(Core::kill);
        members.cores.iter_mut().for_each(Core::launch_again);
        members.ready().await;
        members.assert_have("k", written).await;
    }
}

/// With 2 MB for each sync, many of them would wait too long and be refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_writes_get_no_large_ones_refused_on_a_slow_disk() {
    let disk = Preload::new();
    let core = Core::start_with(&disk.with(&[])).await;
    disk.delay_syncs(600);
    let mut small = JoinSet::new();
    for _ in 0..4 {
        let client = core.client();
        small.spawn(async move {
            loop {
                client.set("small", "1").await;
            }
        });
        // Out of step, so that one is always queued. The member also measures its syncs meanwhile.
        sleep(Duration::from_millis(750)).await;
    }
    let client = core.client();
    let large = (0..140).map(|number| {
        let client = client.clone();
        async move { client.put(put(numbered("large", number), vec![b'x'; 100_000])).await }
    });
    let outcomes = large.collect::<JoinSet<_>>().join_all().await;
    let errors: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
    assert!(errors.is_empty(), "{} puts have failed: {:?}", errors.len(), errors[0]);
}
