//! Silent corruption: a member's data differs from what it wrote, and no checksum detects it.

use std::path::Path;

use metastore_core::store::columns::Column;
use metastore_core::store::engine::rocks::{OpenMode, RocksEngine};
use metastore_core::store::{Batch, Engine};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::http;
use metastore_tests::client::raw::{Raw, begun};
use metastore_tests::client::requests::{self, put};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::operator::{make_leader, replace};
use pb::AlarmType;
use pb::alarm_request::AlarmAction;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tonic::{Code, Status};

/// Changes the value of a key in a member's store.
fn alter(data: &Path, key: &str) {
    let engine = RocksEngine::open(&data.join("state"), OpenMode::Existing, 1 << 20).unwrap();
    let row = engine.newest().get(Column::Latest, key.as_bytes()).unwrap();
    let mut row = row.expect("the key is there").to_vec();
    *row.last_mut().unwrap() ^= 1;
    let mut batch = Batch::default();
    batch.put(Column::Latest, &[key.as_bytes()], &[&row]);
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
}

/// Stops a member, and starts it again with another value of `key`.
async fn damage(members: &mut Members, index: usize, key: &str) {
    // A majority without this member may have acknowledged the key.
    members.client(index).value(key).await;
    assert!(members.cores[index].stop().await.success());
    alter(members.cores[index].data(), key);
    members.cores[index].restart().await;
    members.leader().await;
}

/// Writes keys until the members have compared themselves, or a write is refused.
async fn fill(client: &Client) -> Result<(), Status> {
    let mut writes = JoinSet::new();
    for writer in 0..50 {
        let client = client.clone();
        writes.spawn(async move {
            for number in 0..25 {
                client.put(put(numbered("k", writer * 25 + number), "1")).await?;
            }
            Ok(())
        });
    }
    writes.join_all().await.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_different_data_gets_a_snapshot_from_the_majority() {
    let mut members = Members::start(3, &[]).await;
    for is_leader in [false, true] {
        let key = format!("a-{is_leader}");
        let leader = members.leader().await;
        let altered = if is_leader { leader } else { (leader + 1) % 3 };
        members.client(0).set(&key, "a").await;
        damage(&mut members, altered, &key).await;
        if is_leader {
            let id = members.client(altered).status(pb::StatusRequest {}).await.unwrap();
            let request = pb::MoveLeaderRequest { target_id: id.header.unwrap().member_id };
            members.client(members.leader().await).move_leader(request).await.unwrap();
            assert_eq!(members.leader().await, altered);
        }
        let unread = pb::RangeRequest { serializable: true, ..requests::key(&key) };
        let kvs = members.client(altered).range(unread).await.unwrap().kvs;
        assert_ne!(kvs[0].value, "a", "nothing has noticed it yet");
        // A member does not compare the entries before its start.
        let other = members.client((altered + 1) % 3);
        fill(&other).await.unwrap();
        other.set(&key, "c").await;
        fill(&other).await.unwrap();
        eventually("it has installed a snapshot", LIMIT, async || {
            let output = members.cores[altered].output();
            (output.matches("has installed a snapshot").count() == 1).then_some(())
        })
        .await;
        members.ready().await;
        members.assert_same_history().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_row_that_no_write_touches_is_found() {
    let mut members = Members::start(3, &[("METASTORE_CORRUPT_CHECK_TIME", "1s")]).await;
    members.client(0).set("a", "a").await;
    let altered = (members.leader().await + 1) % 3;
    damage(&mut members, altered, "a").await;
    eventually("it has the leader's data", LIMIT, async || {
        members.cores[altered].output().contains("has installed a snapshot").then_some(())
    })
    .await;
    members.ready().await;
    assert_eq!(members.client(altered).value("a").await, "a");
    // The log of the leader names the member, and so does a metric of the member itself.
    let name = format!("m{altered} (");
    assert!(members.cores.iter().any(|core| core.output().contains(&name)), "{name}");
    for (index, core) in members.cores.iter().enumerate() {
        let metrics = http::get(&core.address(), "/metrics").await.unwrap().body;
        let shown = format!("metastore_wrong_rows_replaced {}", i32::from(index == altered));
        assert!(metrics.lines().any(|line| line == shown), "{index}: {shown}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_members_that_differ_refuse_writes() {
    let mut members = Members::start(2, &[]).await;
    members.client(0).set("a", "a").await;
    damage(&mut members, 1, "a").await;
    let client = members.client(0);
    fill(&client).await.unwrap();
    client.set("a", "c").await;
    eventually("writes are refused", LIMIT, async || {
        let refused = fill(&client).await.err()?;
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::DataLoss, "etcdserver: corrupt cluster")
        );
        Some(())
    })
    .await;

    // As docs/operations/recovery.md says.
    let status = members.client(1).status(pb::StatusRequest {}).await.unwrap();
    let id = status.header.unwrap().member_id;
    client.member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    for pb::AlarmMember { member_id, alarm } in
        client.alarms(AlarmAction::Get, AlarmType::None).await
    {
        let action = AlarmAction::Deactivate as i32;
        client.alarm(pb::AlarmRequest { action, member_id, alarm }).await.unwrap();
    }
    client.set("b", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_wrong_data_does_not_outvote_the_healthy_member() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("a", "a").await;
    damage(&mut members, 0, "a").await;
    make_leader(&members, 0).await;
    replace(&mut members, 2).await;
    let client = members.client(0);
    // The full consistency check may raise the alarm before these writes do.
    if fill(&client).await.is_ok() {
        client.put(put("a", "c")).await.ok();
    }
    eventually("writes are refused", LIMIT, async || {
        assert!(
            !members.cores[1].output().contains("data differs from the majority"),
            "it is outvoted"
        );
        fill(&client).await.err().filter(|refused| refused.code() == Code::DataLoss)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sigterm_just_before_a_restart_for_a_snapshot_ends_the_process() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("a", "a").await;
    members.cores.iter_mut().for_each(|core| core.set("METASTORE_CORRUPT_CHECK_TIME", "1s"));
    damage(&mut members, 2, "a").await;
    // An unfinished request keeps the member in its orderly stop.
    let client = Raw::connect(&members.cores[2].address()).await.unwrap();
    let mut call = client.call("/etcdserverpb.KV/Put").await.unwrap();
    call.send(begun(1 << 20, "a")).unwrap();
    // The leader runs a consistency check once it has started with the setting.
    for core in &mut members.cores[..2] {
        core.stop().await;
        core.launch_again();
    }
    eventually("it begins to start again", LIMIT, async || {
        call.send(vec![0].into()).ok();
        let output = members.cores[2].output();
        output
            .split_once("data differs from the majority")?
            .1
            .contains("core is stopping")
            .then_some(())
    })
    .await;
    members.cores[2].process().signal(Signal::TERM);
    drop((call, client));
    assert!(members.cores[2].process().ended().await.success());
}
