//! What is recorded of calls: their stages, and lines in the log about what is slow.

use std::time::Duration;

use metastore_messages::etcdserverpb::alarm_request::AlarmAction::{self, Activate, Deactivate};
use metastore_messages::etcdserverpb::{self as pb, AlarmType};
use metastore_tests::client::requests::{Operation, key, txn};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use serde_json::Value;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(10);

/// A core that measures stages.
async fn measuring() -> Core {
    Core::start_with(&[("METASTORE_METRICS", "extensive")]).await
}

/// The number of calls with the stage `read`.
async fn reads(core: &Core) -> u64 {
    core.metric("metastore_call_stage_seconds_count{stage=\"read\"}").await.unwrap()
}

#[tokio::test]
async fn a_get_has_the_stage_read() {
    let core = measuring().await;
    let client = core.client();
    eventually("the stage of a get", LIMIT, async || {
        client.range(key("a")).await.unwrap();
        (reads(&core).await > 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_transaction_that_only_reads_has_the_stage_read() {
    let core = measuring().await;
    let client = core.client();
    eventually("the stage of a transaction", LIMIT, async || {
        client.txn(txn([key("a").op()])).await.unwrap();
        (reads(&core).await > 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn slow_groups_of_writes_have_one_line_in_a_second() {
    let since = Instant::now();
    let core = Core::start_with(&[("METASTORE_WARNING_APPLY_DURATION", "0")]).await;
    let client = core.client();
    for number in 0..300 {
        client.set("a", number.to_string()).await;
    }
    let lines = eventually("a line", LIMIT, async || {
        let lines = core.output().matches("applying a group of writes was slow").count();
        (lines > 0).then_some(lines as u64)
    })
    .await;
    let seconds = since.elapsed().as_secs();
    assert!(lines <= seconds + 1, "{lines} lines in {seconds} s");
}

#[tokio::test]
async fn the_log_promises_writes_only_when_no_alarm_is_left() {
    let core = Core::start().await;
    let client = core.client();
    let member_id = client.status(pb::StatusRequest {}).await.unwrap().header.unwrap().member_id;
    let set = async |action: AlarmAction, kind: AlarmType, line: &str| {
        let request = pb::AlarmRequest { action: action.into(), member_id, alarm: kind.into() };
        client.alarm(request).await.unwrap();
        eventually(line, LIMIT, async || core.output().contains(line).then_some(())).await;
    };
    set(Activate, AlarmType::Nospace, "NOSPACE by a client is raised").await;
    set(Activate, AlarmType::Corrupt, "CORRUPT is raised").await;
    set(Deactivate, AlarmType::Corrupt, "CORRUPT is cleared: another alarm is still raised").await;
    set(Deactivate, AlarmType::Nospace, "is cleared: writes are accepted again").await;
}

/// Each compaction wakes the thread `upkeep`, whose rounds are therefore no measure of time.
#[tokio::test]
async fn compactions_do_not_change_the_rate_of_a_client() {
    let core = Core::start().await;
    let client = core.client();
    let sidecar = Sidecar::start(&core, &[]).await;
    eventually("500 calls within ten seconds", 2 * LIMIT, async || {
        for _ in 0..20 {
            let revision = client.set("a", "1").await;
            client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
        }
        let report: Value = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
        (report["clients"][0]["calls_per_second"].as_u64()? >= 50).then_some(())
    })
    .await;
}
