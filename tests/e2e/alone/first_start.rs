//! Settings that matter only until a member has data.

use metastore_messages::etcdserverpb::{MemberAddRequest, MemberListRequest};
use metastore_tests::client::Client;
use metastore_tests::cluster::{self, LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, free_port};

use crate::harness::{logged, ran, serving, shell};

const LIST: &str = "METASTORE_INITIAL_CLUSTER";
const ADVERTISE: &str = "METASTORE_INITIAL_ADVERTISE_PEER_URLS";

fn url(host: &str, port: u16) -> String {
    format!("http://{host}:{port}")
}

async fn peer_urls(client: &Client) -> Vec<String> {
    let listed = client.member_list(MemberListRequest { linearizable: true }).await.unwrap();
    let mut urls: Vec<_> = listed.members.into_iter().flat_map(|it| it.peer_ur_ls).collect();
    urls.sort();
    urls
}

/// Asserts that `validate` of both programs and the start fail, and that no store is created.
async fn assert_refused(settings: &str, start_code: i32, said: &str) {
    let dir = tempfile::tempdir().unwrap();
    let own = format!("METASTORE_LISTEN_CLIENT_URLS={}", url("127.0.0.1", free_port()));
    for (command, expected) in
        [("$CORE validate", 64), ("$SIDECAR validate", 64), ("$CORE", start_code)]
    {
        let (code, output) = ran(dir.path(), &format!("{own} {settings} exec {command}")).await;
        assert!(code == Some(expected) && output.contains(said), "{command}: {code:?} {output}");
    }
    assert!(
        ["data", "default.etcd"].iter().all(|it| !dir.path().join(it).join("IDENTITY").exists())
    );
}

#[tokio::test]
async fn the_list_may_spell_an_advertised_address_differently() {
    let hosts =
        [("localhost", "127.0.0.1"), ("127.0.0.1", "localhost"), ("LOCALHOST", "localhost")];
    let ports = [free_port(), free_port(), free_port()];
    let list: Vec<_> = (0..3).map(|at| format!("m{at}={}", url(hosts[at].0, ports[at]))).collect();
    let launch =
        |at: usize| cluster::launch(&list, at, &[(ADVERTISE, &url(hosts[at].1, ports[at]))]);
    let mut members = Members { cores: (0..3).map(launch).collect(), list: list.clone() };
    members.ready().await;
    members.client(1).set("a", "1").await;
    // A member that has lost its data is still recognised.
    members.cores[0].kill();
    members.cores[0] = launch(0);
    members.ready().await;
    members.all_vote().await;
    assert_eq!(members.client(0).value("a").await, "1");
    let mut listed = members.urls();
    listed.sort();
    let is_listed = async || (peer_urls(&members.client(0)).await == listed).then_some(());
    eventually("the members keep the spelling of the list", LIMIT, is_listed).await;
}

#[tokio::test]
async fn a_member_that_is_announced_by_name_joins_with_its_address() {
    let first = cluster::list(1);
    let mut leader = cluster::launch(&first, 0, &[]);
    leader.ready().await;
    leader.client().set("a", "1").await;
    let port = free_port();
    let request = MemberAddRequest { peer_ur_ls: vec![url("localhost", port)], is_learner: false };
    leader.client().member_add(request).await.unwrap();
    let list = [first[0].clone(), format!("d={}", url("127.0.0.1", port))];
    let mut joiner = cluster::launch(&list, 1, &[("METASTORE_INITIAL_CLUSTER_STATE", "existing")]);
    joiner.ready().await;
    assert_eq!(joiner.client().value("a").await, "1");
    assert_eq!(peer_urls(&joiner.client()).await.len(), 2);
}

#[tokio::test]
async fn a_member_with_data_ignores_a_stale_list_and_keeps_its_url() {
    let mut members = Members::start(2, &[]).await;
    members.client(0).set("a", "1").await;
    let before = peer_urls(&members.client(0)).await;
    let other = members.list[1].clone();
    let [one, two] = [free_port(), free_port()].map(|port| url("127.0.0.1", port));
    for stale in [other.clone(), format!("m0={one},m0={two},{other}"), "no list".to_owned()] {
        members.cores[0].stop().await;
        members.cores[0].set(LIST, &stale);
        members.cores[0].restart().await;
        members.client(0).set("a", "2").await;
        assert_eq!(peer_urls(&members.client(0)).await, before, "{stale}");
    }
}

#[tokio::test]
async fn what_stops_a_first_start_shows_in_validate() {
    let [own, other] = [free_port(), free_port()].map(|port| url("127.0.0.1", port));
    let elsewhere = own.replace("127.0.0.1", "127.0.0.2");
    let by_name = own.replace("127.0.0.1", "localhost");
    for (settings, code, said) in [
        (format!("{LIST}=b={other}"), 64, "does not have this member"),
        (format!("{LIST}=default={by_name} {ADVERTISE}={elsewhere}"), 64, "different addresses"),
        ("ETCD_DISCOVERY_TOKEN=t".to_owned(), 64, "there is no discovery service"),
        ("METASTORE_INITIAL_CLUSTER_STATE=existing".to_owned(), 65, "existing"),
        (format!("{LIST}=default={own},b={other} METASTORE_FORCE_NEW_CLUSTER=1"), 65, "leave its"),
        ("METASTORE_LISTEN_METRICS_URLS=http://192.0.2.1:1".to_owned(), 69, "cannot listen"),
    ] {
        assert_refused(&settings, code, said).await;
    }
}

#[tokio::test]
async fn leftovers_do_not_stop_a_member_with_data_or_restored_data() {
    let dir = tempfile::tempdir().unwrap();
    let (mut core, client) = serving(dir.path(), "", "--data-dir d").await;
    client.set("a", "1").await;
    core.stop().await;
    let (code, output) = ran(dir.path(), "$CORE restore d --data-dir restored").await;
    assert_eq!(code, Some(0), "{output}");
    let [a, b] = [free_port(), free_port()].map(|port| url("127.0.0.1", port));
    // Restored data must announce the other members, and so needs their list.
    let line = format!("exec $CORE --data-dir restored --initial-cluster a={a},b={b}");
    assert_eq!(ran(dir.path(), &line).await.0, Some(64));
    for data in ["d", "restored"] {
        for flags in ["--discovery-token t".to_owned(), format!("--initial-cluster old={a}")] {
            let flags = format!("--data-dir {data} {flags}");
            let (code, output) = ran(dir.path(), &format!("$CORE validate {flags}")).await;
            assert!(code == Some(0) && output.contains("prevents the first start"), "{output}");
            let (mut core, client) = serving(dir.path(), "ETCD_DISCOVERY=unused", &flags).await;
            assert_eq!(client.value("a").await, "1");
            core.stop().await;
        }
    }
}

#[tokio::test]
async fn forcing_on_empty_directories_bootstraps_and_never_splits_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let list = cluster::list(2).join(",");
    let flags =
        ["m0", "m1"].map(|it| format!("--force-new-cluster --name {it} --initial-cluster {list}"));
    for _start in 0..2 {
        let start = |at: usize| serving(dir.path(), "", &flags[at]);
        let ((mut one, client), (mut other, _)) = tokio::join!(start(0), start(1));
        client.set("a", "1").await;
        assert_eq!(peer_urls(&client).await.len(), 2);
        one.kill();
        other.kill();
    }
    Core::start_with(&[("METASTORE_FORCE_NEW_CLUSTER", "true")]).await;
}

#[tokio::test]
async fn a_flag_that_changes_the_token_is_named_as_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let list = cluster::list(2);
    let mut plain = cluster::launch(&list, 0, &[]);
    let variables = format!(
        "METASTORE_DATA_DIR=d METASTORE_NAME=m1 {LIST}={} METASTORE_LISTEN_CLIENT_URLS={}",
        list.join(","),
        url("127.0.0.1", free_port())
    );
    let mut flagged = shell(dir.path(), &format!("{variables} exec $CORE --log-level info"));
    logged(
        plain.process(),
        "it uses etcd-cluster, the default of a member that is started with a flag",
    )
    .await;
    logged(&mut flagged, "it uses metastore-cluster").await;
    let validated =
        ran(dir.path(), &format!("{variables} $CORE validate --log-level info")).await.1;
    let sidecar = Sidecar::start_on(&dir.path().join("d"), &[]).await;
    let page = async || {
        Some(sidecar.probe("/?format=json").await.body).filter(|it| it.contains("etcd's default"))
    };
    let page = eventually("the page has core's warnings", LIMIT, page).await;
    for text in [flagged.output(), validated, page] {
        for said in ["started with a flag", "without automatic compaction", "has the token"] {
            assert!(text.contains(said), "{said}: {text}");
        }
    }
}
