//! The audit lines of the log, and the metric of refusals.

use metastore_messages::authpb::permission::Type::Read;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::free_port;
use serde_json::Value;

use crate::harness::refusals::{DENIED, refused};
use crate::harness::server::{Server, Site, setting};
use crate::harness::users::{named, new_password, new_user, on_prefix, revocation, user_role};
use metastore_tests::pki::Authority;

fn has(line: &Value, field: &str, part: &str) -> bool {
    line[field].as_str().is_some_and(|text| text.contains(part))
}

/// The audit lines about this request from `127.0.0.last`, as soon as there is one.
async fn lines(server: &Server, last: u8, request: &str) -> Vec<Value> {
    eventually(&format!("an audit line of {request}"), LIMIT, async || {
        let mut lines = server.audit();
        lines.retain(|it| has(it, "address", &format!("127.0.0.{last}")));
        lines.retain(|it| has(it, "request", request));
        (!lines.is_empty()).then_some(lines)
    })
    .await
}

#[tokio::test]
async fn each_change_has_one_line_with_its_user_and_address() {
    let (server, _root) = Server::with_auth(&setting("LOG_FORMAT", "json")).await;
    let root = server.dial.with_source(5).caller().login("root").await;
    root.add_user("alice", &[on_prefix(Read, "a")]).await;
    root.ask("UserChangePassword", new_password("alice", "new")).await.unwrap();
    root.ask("RoleRevokePermission", revocation("alice", on_prefix(Read, "a"))).await.unwrap();
    root.ask("UserRevokeRole", user_role("alice", "alice")).await.unwrap();
    root.ask("RoleDelete", named("alice")).await.unwrap();
    root.ask("UserDelete", named("alice")).await.unwrap();
    let pb::Member { id, peer_ur_ls, .. } = root.members().await.unwrap().remove(0);
    root.ask("MemberUpdate", pb::MemberUpdateRequest { id, peer_ur_ls }).await.unwrap();
    root.ask("AuthDisable", ()).await.unwrap();
    let of_users =
        ["UserAdd", "UserChangePassword", "UserGrantRole", "UserRevokeRole", "UserDelete"];
    let of_roles = ["RoleAdd", "RoleGrantPermission", "RoleRevokePermission", "RoleDelete"];
    let of_alice = [&of_users[..], &of_roles].concat();
    for request in [&of_alice[..], &["MemberUpdate", "AuthDisable"]].concat() {
        let [line] = &lines(&server, 5, request).await[..] else { panic!("{request}: several") };
        assert!(line["user"] == "root" && line["reason"].is_null(), "{line}");
        assert_eq!(line.to_string().contains("alice"), of_alice.contains(&request), "{line}");
    }
    assert_eq!(lines(&server, 1, "AuthEnable").await.len(), 1);
}

#[tokio::test]
async fn equal_refusals_are_counted_and_do_not_fill_the_log() {
    let (server, root) = Server::with_auth(&setting("LOG_FORMAT", "json")).await;
    let alice = server.dial.with_source(5).caller().with_token(root.tenant("alice").await.token());
    for _ in 0..300 {
        refused(alice.set("other", "a value").await, DENIED);
    }
    let (_, metrics) = server.dial.get("/metrics").await.unwrap();
    let counters = metrics.lines().filter(|it| it.starts_with("metastore_auth_refusals_total{"));
    let counts = counters.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(counts.sum::<u64>(), 300);
    let found = lines(&server, 5, "Put").await;
    assert!(found.len() < 30, "{} lines", found.len());
    assert!(found[0]["user"] == "alice" && has(&found[0], "reason", "denied"), "{found:?}");

    // Another refusal does not hide behind these.
    refused(alice.ask("UserList", ()).await, DENIED);
    assert_eq!(lines(&server, 5, "UserList").await[0]["user"], "alice");
    server.dial.with_source(6).caller().get("a").await.unwrap_err();
    assert!(lines(&server, 6, "Range").await[0]["reason"].is_string());
}

#[tokio::test]
async fn a_name_forges_no_line_and_controls_no_terminal() {
    const FORGED: &str = "x\r\nFORGED INFO audit: user=\"root\"\n\u{1b}[2J";
    for format in ["text", "json"] {
        let settings = setting("LOG_FORMAT", format).with("LOG_LEVEL", "debug");
        let site = Site::new();
        let server = site.start(&site.demanding().and(&settings)).await;
        let root = server.caller().enable_auth().await;
        let certified = server.dial.with_tls(site.client(FORGED)).caller();
        refused(certified.get("a").await, DENIED);
        let stranger = site.showing(&Authority::new(FORGED).issue(FORGED));
        assert!(!server.dial.with_tls(stranger).is_let_in().await);
        root.try_login(FORGED, FORGED).await.unwrap_err();
        root.ask("UserAdd", new_user(FORGED, FORGED)).await.unwrap();
        root.ask("RoleAdd", named(FORGED)).await.unwrap();
        root.ask("UserGrantRole", user_role(FORGED, FORGED)).await.unwrap();
        refused(root.try_login(FORGED, FORGED).await.unwrap().get(FORGED).await, DENIED);
        root.ask("RoleAdd", named("the last role")).await.unwrap();
        server.logged(&["the last role"]).await;
        let output = server.core.output();
        assert!(output.contains("FORGED"), "the name is in the log");
        assert!(!output.lines().any(|line| line.starts_with("FORGED")), "{output}");
        assert!(!output.contains(['\r', '\u{1b}']), "{output}");
    }
}

#[tokio::test]
async fn a_long_name_makes_no_long_line() {
    let (server, root) = Server::with_auth(&Default::default()).await;
    root.try_login(&"n".repeat(100_000), "wrong").await.unwrap_err();
    server.logged(&["Authenticate", "nnnn"]).await;
    assert!(server.core.output().lines().all(|line| line.len() < 10_000));
}

#[tokio::test]
async fn the_password_in_a_peer_url_is_neither_logged_nor_listed() {
    let (server, root) = Server::with_auth(&setting("LOG_LEVEL", "debug")).await;
    let [first, second] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let peer_ur_ls = vec![format!("http://ann:hunter2@{first}")];
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
    let added: pb::MemberAddResponse = root.call("MemberAdd", request).await.unwrap();
    let peer_ur_ls = vec![format!("http://ann:x@hunter2@{second}")];
    let id = added.member.unwrap().id;
    root.ask("MemberUpdate", pb::MemberUpdateRequest { id, peer_ur_ls }).await.unwrap();
    server.logged(&["MemberUpdate", &second]).await;
    // The log removes such passwords from any text, as it must for a list of an earlier release.
    root.ask("RoleAdd", named("http://ann:hunter2@last:1")).await.unwrap();
    server.logged(&["RoleAdd", "last:1"]).await;
    let shown = format!("{} {:?}", server.core.output(), root.members().await.unwrap());
    assert!(!shown.contains("hunter2"), "{shown}");
}

#[tokio::test]
async fn the_line_of_a_snapshot_has_its_user_and_address_at_every_level() {
    let (server, _root) = Server::with_auth(&setting("LOG_LEVEL", "error")).await;
    let root = server.dial.with_source(5).caller().login("root").await;
    root.ask("Snapshot", ()).await.unwrap();
    server.logged(&["snapshot", "user=\"root\"", "127.0.0.5:"]).await;
}
