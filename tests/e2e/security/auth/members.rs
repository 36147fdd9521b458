//! Auth in a cluster: what a follower passes on, what members propose themselves, and snapshots.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::key;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::free_port;
use pb::auth_client::AuthClient;
use tonic::Code;

use crate::harness::cluster::{Cluster, member};
use crate::harness::refusals::{DENIED, INVALID_TOKEN, NO_NAME, refused};
use crate::harness::server::{Server, Settings, Site, setting, urls};
use crate::harness::users::named;

#[tokio::test]
async fn a_follower_changes_members_only_for_root() {
    let mut cluster = Cluster::start(&Settings::default()).await;
    let anyone = cluster.servers[cluster.follower().await].caller();
    let root = anyone.enable_auth().await;
    let alice = root.tenant("alice").await;
    let port = free_port();
    let add = pb::MemberAddRequest { peer_ur_ls: vec![urls(&["http"], port)], is_learner: true };
    refused(anyone.ask("MemberAdd", add.clone()).await, NO_NAME);
    refused(alice.ask("MemberAdd", add.clone()).await, DENIED);
    assert_eq!(root.members().await.unwrap().len(), 3);

    let add = async || root.call::<pb::MemberAddResponse>("MemberAdd", add.clone()).await.ok();
    let id = eventually("root adds a learner", LIMIT, add).await.member.unwrap().id;
    cluster.peer_ports.push(port);
    cluster.servers.push(Server::launch(&["http"], &member(&cluster.peer_ports, 3, "http")));
    refused(alice.ask("MemberPromote", pb::MemberPromoteRequest { id }).await, DENIED);
    let promote = async || root.ask("MemberPromote", pb::MemberPromoteRequest { id }).await.ok();
    eventually("root promotes the learner", LIMIT, promote).await;
    refused(alice.ask("MemberRemove", pb::MemberRemoveRequest { id }).await, DENIED);

    cluster.servers[3].ready().await;
    let at_new_member = cluster.servers[3].caller();
    refused(at_new_member.get("alice/a").await, NO_NAME);
    at_new_member.with_token(alice.token()).set("alice/a", "1").await.unwrap();
}

#[tokio::test]
async fn a_follower_renews_a_lease_only_with_the_right_and_the_lease_expires() {
    let cluster = Cluster::start(&Settings::default()).await;
    let anyone = cluster.servers[cluster.follower().await].caller();
    let root = anyone.enable_auth().await;
    let alice = root.tenant("alice").await;
    let bob = root.tenant("bob").await;
    let id = alice.lease_with("alice/a", 3).await;
    let mut renewals = alice.keep_alive(id).await.unwrap();
    refused(anyone.keep_alive(id).await, NO_NAME);
    refused(bob.keep_alive(id).await, DENIED);
    refused(
        bob.ask("LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id, keys: true }).await,
        DENIED,
    );
    let renew = async || renewals.renew(id).await.unwrap() == 3;
    throughout("its owner renews the lease", Duration::from_secs(4), renew).await;
    eventually("refused keep-alives renew nothing", LIMIT, async || {
        // Once the lease is gone, no key of it is forbidden.
        let request = pb::LeaseKeepAliveRequest { id };
        bob.ask("LeaseKeepAlive", request).await.ok();
        alice.get("alice/a").await.unwrap().is_empty().then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_follower_passes_on_the_user_of_a_certificate() {
    let site = Site::new();
    let cluster = Cluster::launch("https", "https", &site.demanding().and(&site.for_peers()));
    let cluster = cluster.ready_for(Some(site.client("harness"))).await;
    let follower = &cluster.servers[cluster.follower().await];
    follower.caller().enable_auth().await.tenant("alice").await;
    let [root, alice] =
        ["root", "alice"].map(|it| follower.dial.with_tls(site.client(it)).caller());
    alice.keep_alive(alice.lease_with("alice/a", 600).await).await.unwrap();
    refused(alice.keep_alive(root.lease_with("other", 600).await).await, DENIED);
    let pb::Member { id, peer_ur_ls, .. } = root.members().await.unwrap().remove(0);
    let update = pb::MemberUpdateRequest { id, peer_ur_ls };
    refused(alice.ask("MemberUpdate", update.clone()).await, DENIED);
    eventually("root updates a member", LIMIT, async || {
        root.ask("MemberUpdate", update.clone()).await.ok()
    })
    .await;
}

#[tokio::test]
async fn a_member_that_got_a_snapshot_has_the_users_and_tokens_of_the_others() {
    // Of such a volume the log may take 10 MiB.
    let mut cluster = Cluster::start(&setting("DISK_CAPACITY_BYTES", "200MiB")).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await;
    let root = cluster.servers[leader].caller().enable_auth().await;
    let bob = root.tenant("bob").await;
    cluster.servers[away].caller().with_token(bob.token()).get("bob/a").await.unwrap();
    cluster.servers[away].core.kill();
    root.ask("UserDelete", named("bob")).await.unwrap();
    let alice = root.tenant("alice").await;
    for _ in 0..60 {
        alice.set("alice/large", vec![7; 1 << 20]).await.unwrap();
    }
    eventually("the others have removed the entries that it lacks", LIMIT, async || {
        let others = [1, 2].map(|step| cluster.servers[(away + step) % 3].core.data());
        others.iter().all(|data| !data.join(crate::FIRST_SEGMENT).exists()).then_some(())
    })
    .await;

    let server = &mut cluster.servers[away];
    server.core.launch_again();
    server.logged(&["has installed a snapshot"]).await;
    server.ready().await;
    let anyone = server.caller();
    refused(anyone.get("alice/a").await, NO_NAME);
    refused(anyone.with_token(bob.token()).get("bob/a").await, INVALID_TOKEN);
    anyone.with_token(alice.token()).get("alice/a").await.unwrap();
    refused(anyone.login("alice").await.get("other").await, DENIED);
}

#[tokio::test]
async fn auth_is_in_force_from_the_first_request_after_a_kill() {
    let (mut server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    let before = root.auth_status().await.auth_revision;
    server.core.kill();
    server.core.launch_again();
    let read = pb::RangeRequest { serializable: true, ..key("alice/a") };
    eventually("the member answers", LIMIT, async || {
        let status = server.caller().ask("Range", read.clone()).await.expect_err("auth is on");
        ((status.code(), status.message()) == NO_NAME).then_some(())
    })
    .await;
    server.ready().await;
    server.caller().with_token(alice.token()).set("alice/a", "1").await.unwrap();
    assert_eq!(server.caller().auth_status().await.auth_revision, before);
    assert_eq!(server.metric("metastore_auth_enabled").await, Some(1.0));
}

#[tokio::test]
async fn auth_with_an_open_peer_port_is_a_warning() {
    let site = Site::new();
    let settings = setting("ROOT_PASSWORD", "secret");
    let is_warning = |line: &str| {
        line.contains("WARN") && line.contains("peer") && line.to_lowercase().contains("auth")
    };
    let open = Cluster::start(&settings).await;
    let has_warned = |server: &Server| server.core.output().lines().any(is_warning);
    let all_warn = async || open.servers.iter().all(has_warned).then_some(());
    eventually("every member warns", LIMIT, all_warn).await;
    drop(open);
    let closed = Cluster::launch("http", "https", &settings.and(&site.for_peers()));
    assert!(!closed.ready_for(None).await.servers.iter().any(has_warned));
}

#[tokio::test]
async fn auth_with_one_ca_for_both_ports_is_a_warning_unless_members_need_a_name() {
    let site = Site::new();
    let settings = setting("ROOT_PASSWORD", "secret").and(&site.demanding()).and(&site.for_peers());
    let start = async |settings: &Settings| {
        Cluster::launch("https", "https", settings).ready_for(Some(site.client("root"))).await
    };
    let warning = "both ports trust the same CA";
    for server in &start(&settings).await.servers {
        server.logged(&["WARN", warning]).await;
    }
    let named = start(&settings.with("PEER_CERT_ALLOWED_CN", "server")).await;
    let is_quiet = async || named.servers.iter().all(|it| !it.core.output().contains(warning));
    // A member looks for the reason once a second.
    throughout("no member warns", Duration::from_secs(3), is_quiet).await;
}

#[tokio::test]
async fn only_the_first_user_or_role_waits_for_an_absent_member() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let absent = (leader + 1) % 3;
    let auth = AuthClient::new(members.client(leader).channel());
    let add_role = async |name: &str| {
        auth.clone().role_add(pb::AuthRoleAddRequest { name: name.to_owned() }).await
    };
    members.cores[absent].stop().await;
    let refusal = add_role("first").await.unwrap_err();
    let why = format!("would serve everyone, and \"m{absent}\" does not answer");
    assert!(refusal.code() == Code::FailedPrecondition, "{refusal}");
    assert!(refusal.message().contains(&why), "{refusal}");

    members.cores[absent].restart().await;
    eventually("the first role is added", LIMIT, async || add_role("first").await.ok()).await;
    members.cores[absent].stop().await;
    add_role("second").await.unwrap();
}
