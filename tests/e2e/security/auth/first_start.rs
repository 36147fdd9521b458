//! The first password of root, and a new one when it is lost.

use std::fs::File;
use std::process::{Command, Output};

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::key;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Sidecar, core_binary};

use crate::harness::cluster::Cluster;
use crate::harness::files::Files;
use crate::harness::refusals::{INVALID_TOKEN, LOGIN_FAILED, NO_NAME, refused};
use crate::harness::server::{Server, Settings, assert_no_start, setting};
use crate::harness::users::{new_password, new_user, password};

/// Calls without a user from the start of the process on, until auth refuses each kind of call.
async fn assert_never_open(server: &Server) {
    eventually("the member asks for a user", LIMIT, async || {
        let anyone = server.caller();
        let answers = tokio::join!(
            anyone.ask("Range", pb::RangeRequest { serializable: true, ..key("a") }),
            anyone.set("a", "1"),
            anyone.ask("UserAdd", new_user("early", "secret")),
        );
        let refusals = [answers.0, answers.1.map(drop), answers.2];
        let refusals = refusals.map(|answer| answer.expect_err("a call without a user is served"));
        refusals.iter().all(|status| (status.code(), status.message()) == NO_NAME).then_some(())
    })
    .await;
}

#[tokio::test]
async fn with_a_root_password_no_client_is_served_without_a_user() {
    let server = Server::launch(&["http"], &setting("ROOT_PASSWORD", "first"));
    assert_never_open(&server).await;
    server.caller().try_login("root", "first").await.unwrap().ask("UserList", ()).await.unwrap();
}

#[tokio::test]
async fn three_members_with_a_password_file_make_one_root() {
    let files = Files::new();
    let settings = setting("ROOT_PASSWORD_FILE", files.write("password", "first\n"));
    let cluster = Cluster::launch("http", "http", &settings);
    let [a, b, c] = [0, 1, 2].map(|index| assert_never_open(&cluster.servers[index]));
    tokio::join!(a, b, c);
    let cluster = cluster.ready_for(None).await;
    let token = cluster.servers[0].caller().try_login("root", "first").await.unwrap();
    for server in &cluster.servers {
        let root = server.caller().with_token(token.token());
        let listed: pb::AuthUserListResponse = root.call("UserList", ()).await.unwrap();
        assert_eq!(listed.users, ["root"]);
        assert_eq!(root.get("a").await.unwrap(), "");
    }
}

#[tokio::test]
async fn an_invisible_character_stays_in_the_password_and_is_named() {
    let files = Files::new();
    let file = files.write("password", "\u{feff}first\r\n");
    for (name, value) in [("ROOT_PASSWORD_FILE", &*file), ("ROOT_PASSWORD", "\u{feff}first")] {
        let server = Server::start(&setting(name, value)).await;
        server.logged(&["WARN", name, "byte order mark"]).await;
        server.caller().try_login("root", "\u{feff}first").await.unwrap();
        let output = root_password(&server, &[], &files.write("input", "second \n"));
        assert!(format!("{output:?}").contains("ends with a space"), "{output:?}");
        server.caller().try_login("root", "second ").await.unwrap();
    }
}

#[tokio::test]
async fn later_the_variable_changes_nothing() {
    let mut server = Server::start(&setting("ROOT_PASSWORD", "first")).await;
    let root = server.caller().try_login("root", "first").await.unwrap();
    root.ask("UserChangePassword", new_password("root", "second")).await.unwrap();
    server.restart().await;
    refused(server.caller().try_login("root", "first").await, LOGIN_FAILED);
    let root = server.caller().try_login("root", "second").await.unwrap();
    root.ask("AuthDisable", ()).await.unwrap();
    server.restart().await;
    assert!(!server.caller().auth_status().await.enabled);
}

#[tokio::test]
async fn a_root_password_that_cannot_be_used_stops_the_start() {
    let files = Files::new();
    for settings in [
        setting("ROOT_PASSWORD", "p".repeat(73)),
        setting("ROOT_PASSWORD_FILE", files.write("empty", "")),
        setting("ROOT_PASSWORD_FILE", files.path("missing")),
    ] {
        assert_no_start(&["http"], &settings, &["ROOT_PASSWORD"]).await;
    }
}

/// Runs `metastore-core root-password` beside the server, with this file as its standard input.
fn root_password(server: &Server, arguments: &[&str], input: &str) -> Output {
    let mut command = Command::new(core_binary());
    command.env_clear().envs(server.settings.prefixed("METASTORE"));
    command.env("METASTORE_DATA_DIR", server.core.data()).arg("root-password").args(arguments);
    command.stdin(File::open(input).unwrap()).output().unwrap()
}

#[tokio::test]
async fn a_command_beside_any_member_replaces_a_lost_password() {
    let files = Files::new();
    let cluster = Cluster::start(&Settings::default()).await;
    let anyone = cluster.servers[cluster.leader().await].caller();
    let follower = &cluster.servers[cluster.follower().await];
    let old = anyone.enable_auth().await;
    let empty = files.write("empty", "");
    assert!(!root_password(follower, &[], &empty).status.success());
    old.get("a").await.unwrap();

    let output = root_password(follower, &[], &files.write("input", "from the input\n"));
    assert!(output.status.success() && !format!("{output:?}").contains("from the"), "{output:?}");
    refused(anyone.try_login("root", &password("root")).await, LOGIN_FAILED);
    refused(old.get("a").await, INVALID_TOKEN);
    anyone.try_login("root", "from the input").await.unwrap();

    let output = root_password(follower, &["--file", &files.write("file", "from a file")], &empty);
    assert!(output.status.success(), "{output:?}");
    anyone.try_login("root", "from a file").await.unwrap();
}

#[tokio::test]
async fn the_sidecar_probes_and_compacts_without_a_user() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    for _ in 0..10 {
        root.set("a", "1").await.unwrap();
    }
    let eager = [
        ("METASTORE_KEEP_REVISIONS", "1"),
        ("METASTORE_KEEP_DURATION", "0"),
        ("METASTORE_CHECK_INTERVAL", "1s"),
    ];
    let sidecar = Sidecar::start(&server.core, &eager).await;
    for path in ["/startup", "/liveness", "/readiness", "/health"] {
        let succeeds = async || (sidecar.probe(path).await.status == 200).then_some(());
        eventually(path, LIMIT, succeeds).await;
    }
    let old = pb::RangeRequest { revision: 2, ..key("a") };
    let refusal = async || root.ask("Range", old.clone()).await.err();
    assert!(eventually("it compacts", LIMIT, refusal).await.message().contains("compacted"));
}
