//! The status page shows trouble: its banner, the recent events, and the failed calls.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::http;
use metastore_tests::client::requests::put;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use pb::alarm_request::AlarmAction;

use crate::harness::{Backups, LIMIT, NAMED};
use crate::quotas::{QUOTAS, assert_full, used};

#[tokio::test]
async fn a_refusal_colours_the_banner_and_each_kind_of_event_is_listed() {
    let mut core = Core::start_with(&[NAMED, (QUOTAS, "/<b>/=10KB")]).await;
    let backups = Backups::start(&core).await;
    let address = backups.sidecar.address();
    let shows = async |text: &str| {
        let page = async || http::get(&address, "/?format=html").await.unwrap().body;
        eventually(text, LIMIT, async || Some(page().await).filter(|it| it.contains(text))).await
    };
    used(&core, "/<b>/", false).await;
    shows("default is the leader in term").await;
    shows("a backup was made").await;

    // The prefix is empty, so only the refusal shows that the quota is in the way.
    for _ in 0..3 {
        assert_full(core.client().put(put("/<b>/large", [1; 20_000])).await);
    }
    let page = shows("the quota of /&lt;b&gt;/ refused 3 calls").await;
    assert!(page.contains("verdict warn") && page.contains("<span>Quota exceeded"), "{page}");
    assert!(page.find("id=\"quotas\"") < page.find("id=\"hour\""), "{page}");
    for word in ["lacks", "waits for", "answering", "a minute"] {
        assert!(!page.contains(word), "{word}: {page}");
    }
    let is_charted = async || {
        let report = http::get(&address, "/report.json").await.unwrap().json();
        let newest = |name: &str| report["last_hour"][name].as_array()?.last()?.as_u64();
        (newest("failed_per_minute") == Some(3)).then_some(())
    };
    eventually("the failed calls are in the chart", LIMIT, is_charted).await;

    core.client().alarms(AlarmAction::Activate, pb::AlarmType::Nospace).await;
    shows("the alarm NOSPACE was raised").await;
    core.kill();
    core.restart().await;
    shows(" restarted<").await;
}
