//! `metastore-core take-over` from etcd, and what an operator may do wrong meanwhile.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::put;
use metastore_tests::client::{Client, assert_refused};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::observed::{Data, Users, as_root, login};
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::load::{Impatient, Load};
use metastore_tests::member::{Core, free_port};
use metastore_tests::operator::{ROOT, enable_auth, logged};
use metastore_tests::relay::Relays;
use metastore_tests::seed::seeded;
use pb::auth_client::AuthClient;
use rustix::process::Signal;
use tokio::time::{Instant, sleep_until};
use tonic::Code;

use crate::harness::{
    FORWARD, assert_equal, check, copy, hash, leader, standby_of, take_over, three_on,
};
use crate::proxy::{Proxies, When};
use crate::source::{SourceCluster, disarm};

const DONE: &str = "This cluster has taken over from etcd";

/// The revision, the members and the alarms.
async fn brief(etcd: &Client) -> (i64, Vec<pb::Member>, Vec<String>) {
    let status = etcd.status(pb::StatusRequest {}).await.unwrap();
    let members = etcd.member_list(<_>::default()).await.unwrap().members;
    (status.header.unwrap().revision, members, status.errors)
}

async fn add_member(etcd: &Client, is_learner: bool) {
    let peer_ur_ls = vec![format!("http://127.0.0.1:{}", free_port())];
    etcd.member_add(pb::MemberAddRequest { peer_ur_ls, is_learner }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_at_both_sides_are_linearizable_through_a_move_from_three_members() {
    let Some(site) = Site::new() else { return };
    move_under_load(&site).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds another etcd: make test-standby"]
async fn clients_are_linearizable_through_a_move_from_etcd_3_5() {
    let Some(site) = Site::of("etcd-3.5") else { return };
    move_under_load(&site).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_linearizable_through_a_move_from_etcd_3_4() {
    let Some(site) = Site::of("etcd-3.4") else { return };
    move_under_load(&site).await;
}

/// The sites are 30 ms apart, and some clients cancel their calls and die.
async fn move_under_load(site: &Site) {
    let source = SourceCluster::start(site, 3, "").await;
    let relays = Relays::distant(&source.urls);
    let urls = relays.urls.join(",");
    let id = source.id().await;
    let variables = [("METASTORE_FOLLOW", &*urls), FORWARD];
    let standby = three_on(&copy(site, &urls, &[]).await, &variables).await;
    let members: Vec<_> = standby.cores.iter().map(Core::url).collect();
    let mut load = Load::start_with_source(&members, &source.urls, &mut seeded());
    let impatient = Impatient::start(&members[..1], Duration::from_secs(1));
    let advances = async |load: &Load| {
        let enough = load.written() + 500;
        eventually("clients write", LIMIT, async || (load.written() > enough).then_some(())).await;
    };
    advances(&load).await;
    load.check().await;
    let follower = &standby.cores[(leader(&standby).await + 1) % 3];
    let taken = Ended::of(take_over(follower, site, id)).await;
    taken.assert(0, DONE);
    assert_eq!(taken.output.matches("removed the source's member").count(), 2, "{taken:?}");
    load.leave_source();
    advances(&load).await;
    drop(impatient);
    load.stop().await;
    standby.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_stays_the_same_and_the_saved_snapshot_rebuilds_the_source() {
    let Some(site) = Site::new() else { return };
    let mut source = SourceCluster::start(&site, 1, "").await;
    let etcd = source.clients[0].clone();
    let id = source.id().await;
    let mut standby = standby_of(&site, &source.urls[0], &[]).await;
    let lease = etcd.granted(600).await;
    etcd.put(pb::PutRequest { lease, ..put("leased", "") }).await.unwrap();
    etcd.granted(700).await;
    let data = Data::of(&etcd).await;
    let before = brief(&etcd).await;

    let checked = check(&standby).await;
    checked.assert(0, &format!("take-over --cluster-id {id:x} --save-to DIR"));
    checked.assert(0, "raise its alarm CORRUPT");
    Ended::of(take_over(&standby, &site, id ^ 1)).await.assert(64, "nothing was changed");
    let unsaved = standby.command(&["take-over", "--cluster-id", &format!("{id:x}")]);
    Ended::of(unsaved).await.assert(64, "add --save-to DIR");
    std::fs::write(site.path("saved"), "").unwrap();
    Ended::of(take_over(&standby, &site, id)).await.assert(74, "--save-to must be a directory");
    std::fs::remove_file(site.path("saved")).unwrap();
    assert_eq!(brief(&etcd).await, before);

    Ended::of(take_over(&standby, &site, id)).await.assert(0, DONE);
    let client = standby.client();
    Data::of(&client).await.assert_is(&data);
    assert_eq!(hash(&client).await, hash(&etcd).await);
    assert_eq!(client.set("next", "").await, before.0 + 1);
    let mut saved: Vec<_> =
        site.path("saved").read_dir().unwrap().map(|it| it.unwrap().path()).collect();
    saved.sort();
    let members: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&saved[1]).unwrap()).unwrap();
    assert_eq!(members["members"][0]["clientURLs"][0], source.urls[0]);
    Data::of(&site.programs.serve(&saved[0]).await.client()).await.assert_is(&data);

    // The way back, and a forgotten METASTORE_FOLLOW.
    source.force_new_cluster(0);
    source.serves().await;
    disarm(&etcd).await;
    etcd.set("stale", "").await;
    standby.kill();
    standby.restart().await;
    logged(&standby, "has taken over from its source, so it follows nothing").await;
    assert_eq!(standby.client().set("own", "").await, before.0 + 2);
    assert_eq!(standby.client().get("stale").await, None);
    Ended::of(take_over(&standby, &site, id)).await.assert(0, DONE);
    check(&standby).await.assert(0, DONE);
    assert!(brief(&etcd).await.2.is_empty());

    standby.stop().await;
    let restored = site.serve(standby.data(), &[]).await;
    check(&restored).await.assert(69, "this cluster is not a standby");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_and_a_missing_right_are_refused_in_words() {
    let Some(site) = Site::new() else { return };
    let mut source = SourceCluster::start(&site, 3, "").await;
    let kept = source.leader().await;
    let id = source.id().await;
    let etcd = source.clients[kept].clone();
    let dead = (kept + 1) % 3;
    let mut standby = standby_of(&site, &source.urls.join(","), &[]).await;
    let dead_id =
        source.clients[dead].status(<_>::default()).await.unwrap().header.unwrap().member_id;
    source.processes[dead].kill();
    let before = brief(&etcd).await;
    let remedy = format!("`etcdctl member remove {dead_id:x}`");
    check(&standby).await.assert(69, &remedy);
    Ended::of(take_over(&standby, &site, id)).await.assert(69, &remedy);
    assert_eq!(brief(&etcd).await, before);
    assert!(!site.path("saved").exists());

    etcd.member_remove(pb::MemberRemoveRequest { id: dead_id }).await.unwrap();
    let mut auth = AuthClient::new(etcd.channel());
    let name = || "reader".to_owned();
    auth.user_add(pb::AuthUserAddRequest { name: name(), password: name(), ..<_>::default() })
        .await
        .unwrap();
    enable_auth(&etcd).await;
    standby.kill();
    standby.set("METASTORE_FOLLOW_USER", "reader");
    standby.set("METASTORE_FOLLOW_PASSWORD", "reader");
    standby.launch_again();
    // The member cannot copy the users, so it never becomes ready.
    logged(&standby, "denies the permission").await;
    check(&standby).await.assert(69, "give a user with the role root");
    let refused = Ended::of(take_over(&standby, &site, id)).await;
    assert!(refused.code != Some(0) && refused.output.contains("the role root"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_who_clears_the_alarm_undoes_the_attempt_or_loses_no_write() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 1, "").await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let standby = standby_of(&site, &proxies.urls, &[FORWARD]).await;
    let etcd = &source.clients[0];
    let client = standby.client();

    let held = proxies.hold(When::After, "Alarm", 0);
    let command = take_over(&standby, &site, id);
    let held = held.await;
    assert_refused(
        etcd.put(put("refused", "")).await,
        Code::DataLoss,
        "etcdserver: corrupt cluster",
    );
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.set("held", "").await }
    });
    disarm(etcd).await;
    held.release();
    Ended::of(command).await.assert(69, "undone: the source's alarm CORRUPT was cleared");
    assert_eq!(waiting.await.unwrap(), etcd.get("held").await.unwrap().mod_revision);

    // Now it is too late to notice before the source has lost its quorum.
    let ended = etcd.granted(600).await;
    let held = proxies.hold(When::Before, "MemberAdd", 0);
    let command = take_over(&standby, &site, id);
    let held = held.await;
    disarm(etcd).await;
    etcd.revoke(pb::LeaseRevokeRequest { id: ended }).await.unwrap();
    let lease = etcd.granted(700).await;
    etcd.put(pb::PutRequest { lease, ..put("slipped", "") }).await.unwrap();
    etcd.granted(800).await;
    let data = Data::of(etcd).await;
    held.release();
    Ended::of(command).await.assert(0, "the leases of the source's last snapshot");
    Data::of(&client).await.assert_is(&data);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_is_changed_under_the_alarm_is_copied_although_that_outdates_a_jwt() {
    let Some(site) = Site::new() else { return };
    std::fs::write(site.path("jwt"), "a key of sufficient length for HS256").unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", text(&site.path("jwt")));
    let source = SourceCluster::start(&site, 1, &jwt).await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let etcd = &source.clients[0];
    let credentials = [("METASTORE_FOLLOW_USER", ROOT[0]), ("METASTORE_FOLLOW_PASSWORD", ROOT[1])];
    let standby = standby_of(&site, &proxies.urls, &credentials).await;
    enable_auth(etcd).await;
    let held = proxies.hold(When::Before, "MemberAdd", 0);
    let command = take_over(&standby, &site, id);
    let held = held.await;
    let name = || "late".to_owned();
    let user = pb::AuthUserAddRequest { name: name(), password: name(), ..<_>::default() };
    as_root(etcd).await.user_add(user).await.unwrap();
    let users = Users::of(etcd).await;
    let last_snapshot = proxies.hold(When::Before, "Snapshot", 0);
    held.release();
    let last_snapshot = last_snapshot.await;
    let mut auth = as_root(&standby.client()).await;
    let role = || pb::AuthRoleAddRequest { name: name() };
    assert_eq!(auth.role_add(role()).await.unwrap_err().code(), Code::FailedPrecondition);
    last_snapshot.release();
    Ended::of(command).await.assert(0, DONE);
    assert_eq!(Users::of(&standby.client()).await, users);
    assert!(login(&standby.client(), "late", "late").await.is_some());
    auth.role_add(role()).await.unwrap();
}

/// Otherwise the new primary would accept writes without a user.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_has_the_users_but_has_not_enabled_auth_does_not_take_over() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 1, "").await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let etcd = &source.clients[0];
    enable_auth(etcd).await;
    as_root(etcd).await.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    let credentials = [("METASTORE_FOLLOW_USER", ROOT[0]), ("METASTORE_FOLLOW_PASSWORD", ROOT[1])];
    let standby = standby_of(&site, &proxies.urls, &credentials).await;

    let copying = proxies.hold(When::Before, "Snapshot", 0);
    AuthClient::new(etcd.channel()).auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let copying = copying.await;
    let refused = Ended::of(take_over(&standby, &site, id)).await;
    refused.assert(69, "has not copied the source's newest users");
    copying.release();
    Ended::of(take_over(&standby, &site, id)).await.assert(0, DONE);
    let anonymous = standby.client().put(put("key", "")).await;
    assert_refused(anonymous, Code::InvalidArgument, "etcdserver: user name is empty");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_an_operator_adds_meanwhile_are_removed_too() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 3, "").await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let standby = standby_of(&site, &proxies.urls, &[]).await;
    let held = proxies.hold(When::After, "Alarm", 0);
    let command = take_over(&standby, &site, id);
    let held = held.await;
    let etcd = &source.clients[source.leader().await];
    add_member(etcd, true).await;
    add_member(etcd, false).await;
    held.release();
    let taken = Ended::of(command).await;
    taken.assert(0, DONE);
    assert_eq!(taken.output.matches("removed the source's member").count(), 4, "{taken:?}");
    assert_eq!(brief(etcd).await.1.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_standbys_only_one_takes_over() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 1, "").await;
    let etcd = &source.clients[0];
    let id = source.id().await;
    let proxies = [Proxies::start(&source.urls).await, Proxies::start(&source.urls).await];
    let first = standby_of(&site, &proxies[0].urls, &[]).await;
    let second = standby_of(&site, &proxies[1].urls, &[]).await;
    etcd.set("key", "").await;
    // Each has seen only its own alarm, because an operator clears the first one.
    let held = proxies[0].hold(When::Before, "MemberAdd", 0);
    let winner = take_over(&first, &site, id);
    let held = held.await;
    Ended::of(take_over(&second, &site, id)).await.assert(69, "another standby is taking over");
    disarm(etcd).await;
    let late = proxies[1].hold(When::Before, "MemberAdd", 0);
    let loser = take_over(&second, &site, id);
    let late = late.await;
    held.release();
    Ended::of(winner).await.assert(0, DONE);
    late.release();
    Ended::of(loser).await.assert(69, "undone: another standby has taken over");
    check(&second).await.assert(69, "has taken over from the source; use that one");
    assert_equal(&second, &first.client()).await;
    first.client().set("key", "").await;
    assert_eq!(
        second.client().put(put("key", "")).await.unwrap_err().code(),
        Code::FailedPrecondition
    );
    Ended::of(first.command(&["take-over", "--save-to", text(&site.path("saved"))]))
        .await
        .assert(64, "--cluster-id");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_another_one_overtakes_reports_the_result_of_that_attempt() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 1, "").await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let standby = standby_of(&site, &proxies.urls, &[]).await;
    let held = proxies.hold(When::Before, "Snapshot", 0);
    let slow = take_over(&standby, &site, id);
    let held = held.await;
    Ended::of(take_over(&standby, &site, id)).await.assert(0, DONE);
    held.release();
    let slow = Ended::of(slow).await;
    slow.assert(0, "a take-over has begun meanwhile");
    slow.assert(0, DONE);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_commands_at_once_share_one_attempt_although_a_member_of_etcd_freezes() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 3, "").await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let standby = standby_of(&site, &proxies.urls, &[FORWARD]).await;
    let held = proxies.hold(When::Before, "MemberRemove", 0);
    let kept = source.leader().await;
    let commands = [(); 2].map(|()| take_over(&standby, &site, id));
    let held = held.await;
    let frozen = &source.processes[(kept + 1) % 3];
    frozen.signal(Signal::STOP);
    // The call is lost, so the standby chooses again which member it removes.
    drop(held);
    for command in commands {
        Ended::of(command).await.assert(0, DONE);
    }
    assert_eq!(standby.output().matches("the take-over has begun").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_members_that_etcd_drops_is_repeated() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 3, "").await;
    let proxies = Proxies::start(&source.urls).await;
    let standby = standby_of(&site, &proxies.urls, &[]).await;
    let removal = proxies.hold_once("MemberRemove");
    let command = take_over(&standby, &site, source.id().await);
    let _dropped = removal.await;
    let _dropped = proxies.hold_once("MemberAdd").await;
    Ended::of(command).await.assert(0, DONE);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standby_logs_in_again_before_the_alarm() {
    const TTL: Duration = Duration::from_secs(12);
    let Some(site) = Site::new() else { return };
    std::fs::write(site.path("jwt"), "a key of sufficient length for HS256").unwrap();
    let key = site.path("jwt");
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={},ttl={TTL:?}", text(&key));
    let source = SourceCluster::start(&site, 1, &jwt).await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let credentials = [("METASTORE_FOLLOW_USER", ROOT[0]), ("METASTORE_FOLLOW_PASSWORD", ROOT[1])];
    let mut standby = standby_of(&site, &proxies.urls, &credentials).await;
    enable_auth(&source.clients[0]).await;
    logged(&standby, "has copied the source's users").await;
    standby.stop().await;
    standby.restart().await;
    // The tokens of the start are valid at the alarm, and have expired at the last snapshot.
    let expired = Instant::now() + TTL + Duration::from_secs(1);
    sleep_until(expired - TTL / 2).await;
    let fence = proxies.hold(When::After, "MemberAdd", 0);
    let command = take_over(&standby, &site, id);
    let fence = fence.await;
    let snapshot = proxies.hold(When::Before, "Snapshot", 0);
    fence.release();
    let snapshot = snapshot.await;
    sleep_until(expired).await;
    snapshot.release();
    Ended::of(command).await.assert(0, "its last users are copied");
}
