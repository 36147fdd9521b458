//! What a login costs.

use crate::harness::server::{Server, setting};
use crate::harness::users::password;

#[tokio::test]
async fn the_bcrypt_cost_is_that_of_the_setting() {
    for (cost, prefix) in [(5, "$05$"), (99, "$10$")] {
        let (server, _root) = Server::with_auth(&setting("BCRYPT_COST", cost)).await;
        let log = std::fs::read(server.core.data().join("log/0000000001.log")).unwrap();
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
