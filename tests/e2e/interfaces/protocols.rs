//! The admin, peer and source protocols keep what they had.

use std::collections::BTreeSet;
use std::time::Duration;

use metastore_messages::admin::admin_client::AdminClient;
use metastore_messages::admin::{AlarmCause, AlarmRequest};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, START_LIMIT, Sidecar};
use serde_json::Value;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use metastore_tests::checkout;

use crate::{files, read, releases};

/// Each statement with the blocks that it is in: `message Disk { bool writable = 4;`.
fn statements(proto: &str) -> BTreeSet<String> {
    let code = proto.lines().map(|line| line.split("//").next().unwrap());
    let code = code.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    let mut blocks = Vec::new();
    let mut found = BTreeSet::new();
    for piece in code.split_inclusive(['{', '}', ';']).map(str::trim) {
        if piece.ends_with('}') {
            blocks.pop();
            continue;
        }
        blocks.push(piece);
        found.insert(blocks.join(" "));
        blocks.pop_if(|it| it.ends_with(';'));
    }
    found
}

#[test]
fn each_rpc_and_field_keeps_its_name_number_and_type() {
    for file in releases().iter().flat_map(|release| files(release, "proto")) {
        let mut released = statements(&read(&file));
        assert!(released.len() > 20, "{released:?}");
        // A definition may move to another file of its package.
        released.retain(|it| !it.starts_with("import "));
        let package = released.iter().find_map(|it| it.strip_prefix("package ")).unwrap();
        let folder = checkout::path("proto").join(package.trim_end_matches(';').replace('.', "/"));
        let today: BTreeSet<_> =
            files(&folder, "proto").iter().flat_map(|it| statements(&read(it))).collect();
        let gone: Vec<_> = released.difference(&today).collect();
        assert!(gone.is_empty(), "{}: {gone:#?}", file.display());
    }
}

async fn admin(core: &Core) -> AdminClient<Channel> {
    let socket = format!("unix://{}", core.data().join("admin.sock").display());
    AdminClient::new(Endpoint::from_shared(socket).unwrap().connect().await.unwrap())
}

/// The causes of the alarms that are raised after the call.
async fn alarm(core: &Core, raise: bool, cause: AlarmCause) -> Result<Vec<AlarmCause>, Code> {
    let response = admin(core).await.alarm(AlarmRequest { raise, cause: cause.into() }).await;
    let alarms = response.map_err(|status| status.code())?.into_inner().alarms;
    Ok(alarms.iter().map(|alarm| alarm.cause()).collect())
}

async fn takes_writes(core: &Core) -> bool {
    let put =
        metastore_messages::etcdserverpb::PutRequest { key: "key".into(), ..Default::default() };
    core.client().kv().put(put).await.is_ok()
}

#[tokio::test]
async fn the_rpc_alarm_raises_and_clears_nospace() {
    use AlarmCause::{Disk, Quota, Unspecified};
    let core = Core::start().await;
    assert_eq!(alarm(&core, true, Unspecified).await, Err(Code::InvalidArgument));
    assert_eq!(alarm(&core, true, Disk).await, Ok(vec![Disk]));
    // Core has enough space by its own rule.
    let span = Duration::from_millis(2500);
    throughout("the alarm stays", span, async || !takes_writes(&core).await).await;
    assert_eq!(alarm(&core, false, Quota).await, Ok(vec![Disk]));
    assert_eq!(alarm(&core, false, Disk).await, Ok(vec![]));
    assert!(takes_writes(&core).await);
}

#[tokio::test]
async fn the_sidecar_reports_each_change_of_the_alarm_of_the_disk() {
    let core = Core::start().await;
    let sidecar = Sidecar::start(&core, &[]).await;
    for (raise, action, said) in [(true, "raise", "raised"), (false, "clear", "cleared")] {
        alarm(&core, raise, AlarmCause::Disk).await.unwrap();
        let counted = format!("disk_alarm_actions_total{{action=\"{action}\",result=\"done\"}} 1");
        eventually("the sidecar has seen it", START_LIMIT, async || {
            let report: Value =
                serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
            let disk = &report["disk"];
            disk["last_action"].as_str()?.starts_with(said).then_some(())?;
            assert!(disk["guard"] == true && disk["space"]["low"] == disk["kept"], "{disk}");
            sidecar.probe("/metrics").await.body.contains(&counted).then_some(())
        })
        .await;
    }
}
