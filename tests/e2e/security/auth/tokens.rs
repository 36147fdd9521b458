//! Simple tokens: how long they last, where they are good, and what ends them.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use metastore_messages::authpb::permission::Type::Read;
use metastore_tests::client::requests::watch;
use metastore_tests::eventually::throughout;

use crate::harness::caller::Caller;
use crate::harness::cluster::Cluster;
use crate::harness::refusals::{DENIED, INVALID_TOKEN, NO_NAME, refused};
use crate::harness::server::{Server, Settings, setting};
use crate::harness::users::{grant, named, new_password, on_prefix, user_role};

#[tokio::test]
async fn a_token_expires_only_if_no_member_sees_it_in_use() {
    const TTL: Duration = Duration::from_secs(3);
    let cluster = Cluster::start(&setting("AUTH_TOKEN_TTL", TTL.as_secs())).await;
    let leader = cluster.servers[cluster.leader().await].caller();
    let follower = cluster.servers[cluster.follower().await].caller();
    let unused = leader.enable_auth().await;
    let used = follower.with_token(leader.login("root").await.token());
    let watching = follower.login("root").await;
    let mut watches = watching.watch(watch("a")).await.unwrap();
    throughout("a token in use is good", 3 * TTL, async || used.get("a").await.is_ok()).await;
    for server in &cluster.servers {
        refused(server.caller().with_token(unused.token()).get("a").await, INVALID_TOKEN);
        server.caller().with_token(used.token()).get("a").await.unwrap();
    }
    watches.add(watch("b")).await.expect("an open stream keeps its token");
    leader.with_token(watching.token()).set("a", "1").await.unwrap();
    assert_eq!(watches.event().await, "a");
}

#[tokio::test]
async fn a_token_is_good_at_every_member_at_once_and_after_all_were_killed() {
    let mut cluster = Cluster::start(&Settings::default()).await;
    let callers: Vec<_> = cluster.servers.iter().map(Server::caller).collect();
    let mut alice = callers[0].enable_auth().await.tenant("alice").await;
    for round in 0..30 {
        alice = callers[round % 3].login("alice").await;
        let [next, other] = [1, 2].map(|it| callers[(round + it) % 3].with_token(alice.token()));
        tokio::try_join!(next.get("alice/a"), other.set("alice/a", "1")).unwrap();
    }
    cluster.servers.iter_mut().for_each(|server| server.core.kill());
    cluster.servers.iter_mut().for_each(|server| server.core.launch_again());
    for server in &mut cluster.servers {
        server.ready().await;
        let alice = server.caller().with_token(alice.token());
        assert_eq!(alice.get("alice/a").await.unwrap(), "1");
        refused(alice.get("other").await, DENIED);
        refused(server.caller().get("alice/a").await, NO_NAME);
    }
}

#[tokio::test]
async fn a_changed_permission_costs_no_token() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    refused(alice.get("more/a").await, DENIED);
    root.ask("RoleGrantPermission", grant("alice", on_prefix(Read, "more/"))).await.unwrap();
    alice.get("more/a").await.unwrap();
    root.ask("UserRevokeRole", user_role("alice", "alice")).await.unwrap();
    refused(alice.get("more/a").await, DENIED);
}

#[tokio::test]
async fn a_new_password_or_a_deletion_ends_the_tokens_of_that_user_for_good() {
    let (mut server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    let bob = root.tenant("bob").await;
    root.ask("UserChangePassword", new_password("alice", "new")).await.unwrap();
    root.ask("UserDelete", named("bob")).await.unwrap();
    root.ask("RoleDelete", named("bob")).await.unwrap();
    // Another user with the same name and password.
    let successor = root.tenant("bob").await;
    for _before_and_after in 0..2 {
        refused(server.caller().with_token(alice.token()).get("alice/a").await, INVALID_TOKEN);
        refused(server.caller().with_token(bob.token()).get("bob/a").await, INVALID_TOKEN);
        server.caller().with_token(successor.token()).get("bob/a").await.unwrap();
        server.kill_and_restart().await;
    }
}

#[tokio::test]
async fn a_malformed_token_is_refused_and_holds_no_call() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    let (secret, index) = root.token().rsplit_once('.').unwrap_or((root.token(), "1"));
    for token in [
        ".".to_owned(),
        "no dot".to_owned(),
        format!("x{}.{index}", &secret[2..]),
        format!("{}x", root.token()),
        // Of log entries that never come.
        "x.99999999999".to_owned(),
        format!("{secret}.99999999999"),
        format!("{secret}.{}", "9".repeat(40)),
        "t".repeat(200_000),
    ] {
        refused(server.caller().with_token(&token).get("a").await, INVALID_TOKEN);
    }
    // More than the metadata of a request may have.
    server.caller().with_token(&"t".repeat(1 << 20)).get("a").await.unwrap_err();
    root.get("a").await.unwrap();
}

/// 200 clients at a time log in and read. Returns them in the order of their logins.
async fn flood(server: &Server, logins: usize) -> Vec<Caller> {
    let anyone = server.caller();
    let log_in = async |_| {
        let client = anyone.login("root").await;
        client.get("a").await.expect("a new token is valid");
        client
    };
    stream::iter(0..logins).map(log_in).buffered(200).collect().await
}

#[tokio::test]
async fn a_flood_of_logins_ends_the_oldest_tokens_and_is_reported() {
    let (server, _root) = Server::with_auth(&Settings::default()).await;
    let clients = flood(&server, 11_000).await;
    refused(clients[0].get("a").await, INVALID_TOKEN);
    for client in clients.iter().rev().take(9000).step_by(50) {
        client.get("a").await.unwrap();
    }
    let tokens = server.metric("metastore_auth_tokens").await.unwrap();
    assert_eq!(server.metric("metastore_auth_tokens_evicted_total").await, Some(11_001.0 - tokens));
    server.logged(&["WARN", "too many tokens", "root"]).await;
}

#[tokio::test]
async fn new_tokens_outlast_those_of_clients_that_stayed_and_then_left() {
    let (mut server, _root) = Server::with_auth(&Settings::default()).await;
    let gone = flood(&server, 10_000).await;
    // Each use is reported within 3 s from now on, and two reports make a long-lived client.
    server.set(&setting("AUTH_TOKEN_TTL", 30));
    server.restart().await;
    let anyone = server.caller();
    for _report in 0..2 {
        let read = async |client: &Caller| drop(anyone.with_token(client.token()).get("a").await);
        stream::iter(&gone).for_each_concurrent(200, read).await;
        tokio::time::sleep(Duration::from_millis(3500)).await;
    }
    server.set(&setting("AUTH_TOKEN_TTL", 100_000_000));
    server.restart().await;
    for client in flood(&server, 10).await {
        server.caller().with_token(client.token()).get("a").await.unwrap();
    }
}
