//! What a login costs.

use std::net::{Ipv6Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::gateway::Gateway;
use metastore_tests::member::free_port;
use metastore_tests::skip::skip;
use serde_json::json;
use tokio::net::TcpSocket;

use crate::harness::server::{Server, setting};
use crate::harness::users::password;

#[tokio::test]
async fn the_bcrypt_cost_is_that_of_the_setting() {
    for (cost, prefix) in [(5, "$05$"), (99, "$10$")] {
        let (server, _root) = Server::with_auth(&setting("BCRYPT_COST", cost)).await;
        let log = std::fs::read(server.core.data().join(crate::FIRST_SEGMENT)).unwrap();
        assert!(String::from_utf8_lossy(&log).contains(prefix), "{cost}");
        if cost == 99 {
            server.logged(&["WARN", "METASTORE_BCRYPT_COST"]).await;
        }
    }
}

/// The processor time that core takes for a login from `127.0.0.last`.
async fn ticks(server: &Server, last: u8, name: &str, password: &str) -> u64 {
    let before = server.core.cpu_ticks();
    server.dial.with_source(last).caller().try_login(name, password).await.ok();
    server.core.cpu_ticks() - before
}

#[tokio::test]
async fn an_unknown_user_costs_a_hash_and_a_repeated_login_none() {
    let (server, _root) = Server::with_auth(&setting("BCRYPT_COST", 12)).await;
    let wrong = ticks(&server, 2, "root", "wrong").await;
    let unknown = ticks(&server, 3, "nobody", "wrong").await;
    let repeated = ticks(&server, 1, "root", &password("root")).await;
    assert!(2 * unknown > wrong && 2 * repeated < wrong, "{wrong}, {unknown}, {repeated} ticks");
}

#[tokio::test]
async fn clients_with_an_outdated_password_do_not_lock_out_the_new_one() {
    let (server, root) = Server::with_auth(&setting("BCRYPT_COST", 10)).await;
    root.add_user("app", &[]).await;
    let caller = server.caller();
    caller.login("app").await;
    let change = pb::AuthUserChangePasswordRequest {
        name: "app".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    root.ask("UserChangePassword", change).await.unwrap();
    let outdated = async |old: String| {
        for _ in 0..20 {
            let refused = caller.try_login("app", &old).await.unwrap_err();
            assert!(refused.message().contains("invalid user ID or password"), "{refused}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let current = async {
        for _ in 0..20 {
            caller.try_login("app", "new").await.expect("the new password logs in");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let passwords = [password("app"), "even older".to_owned()].into_iter().cycle().take(12);
    tokio::join!(futures_util::future::join_all(passwords.map(outdated)), current);
}

/// The HTTP status of root's login from `fd00::host`.
async fn log_in_from(host: u16, port: u16, password: &str) -> u16 {
    let socket = TcpSocket::new_v6().unwrap();
    socket.bind(SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, host], 0))).unwrap();
    let stream = socket.connect((Ipv6Addr::LOCALHOST, port).into()).await.unwrap();
    let login = json!({"name": "root", "password": password});
    Gateway::over(stream).post("/v3/auth/authenticate", login).await.status
}

/// Runs the current test again, in a network namespace with `fd00::2` and `fd00::3`.
fn run_in_own_network(marker: &str) {
    let setup = "ip link set lo up && ip address add fd00::2/64 dev lo nodad && \
                 ip address add fd00::3/64 dev lo nodad";
    let unshared = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", script]);
        command
    };
    if !unshared(setup).output().is_ok_and(|it| it.status.success()) {
        return skip("it needs a network namespace (root) with IPv6, and ip");
    }
    let mut test = unshared(&format!("{setup} && exec \"$0\" --exact \"$1\""));
    test.arg(std::env::current_exe().unwrap()).arg(std::thread::current().name().unwrap());
    let output = test.env(marker, "1").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
}

#[tokio::test]
async fn a_guesser_keeps_no_other_address_of_its_ipv6_network_out() {
    const MARKER: &str = "TEST_HAS_OWN_NETWORK";
    if std::env::var_os(MARKER).is_none() {
        return run_in_own_network(MARKER);
    }
    let port = free_port();
    let settings = setting("LISTEN_CLIENT_HTTP_URLS", format!("http://[::1]:{port}"));
    let mut server = Server::launch(&["http"], &settings);
    server.logged(&["ready to serve"]).await;
    server.caller().enable_auth().await;
    let guess =
        |number: u32| tokio::spawn(async move { log_in_from(2, port, &number.to_string()).await });
    let mut guesses: FuturesUnordered<_> = (0..30).map(guess).collect();
    // The sixth has waited for a second, and the others wait behind it.
    for _ in 0..6 {
        guesses.next().await.unwrap().unwrap();
    }
    // Later guesses keep the address's queue busy for longer than a login may wait.
    let _later: Vec<_> = (30..40).map(guess).collect();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let right = password("root");
    let statuses = tokio::join!(log_in_from(3, port, &right), log_in_from(2, port, &right));
    assert_eq!(statuses, (200, 429));
    server.core.kill();
}
