//! Rate limits count by user, else by certificate, else by address.

use tonic::Code;

use crate::harness::caller::Caller;
use crate::harness::server::{Server, Settings, Site, setting};

const BURST: usize = 30;

fn limited(exempt: &str) -> Settings {
    setting("RATE_LIMITS", format!("client:Put=1/{BURST}"))
        .with("RATE_LIMIT_WAIT", 0)
        .with("RATE_LIMIT_EXEMPT", exempt)
}

/// Whether the limit refuses one of `count` puts.
async fn is_refused(caller: &Caller, key: &str, count: usize) -> bool {
    for _ in 0..count {
        if let Err(status) = caller.set(key, "1").await {
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_user_has_one_rate_at_all_its_addresses() {
    let (server, root) = Server::with_auth(&limited("user:carol")).await;
    let alice = root.tenant("alice").await;
    let bob = root.tenant("bob").await;
    assert!(is_refused(&alice, "alice/a", 3 * BURST).await);
    let elsewhere = server.dial.with_source(2).caller().login("alice").await;
    assert!(is_refused(&elsewhere, "alice/a", BURST).await, "another address and another token");
    assert!(!is_refused(&bob, "bob/a", BURST).await, "another user on the same connection");
    assert!(!is_refused(&root.tenant("carol").await, "carol/a", 3 * BURST).await, "exempt");
}

#[tokio::test]
async fn without_users_a_common_name_has_one_rate() {
    let site = Site::new();
    let server = site.start(&site.demanding().and(&limited("cn:apiserver"))).await;
    let caller = |name, last| server.dial.with_tls(site.client(name)).with_source(last).caller();
    assert!(is_refused(&caller("greedy", 1), "a", 3 * BURST).await);
    assert!(is_refused(&caller("greedy", 2), "a", BURST).await, "another address");
    assert!(!is_refused(&caller("modest", 1), "a", BURST).await, "another name at that address");
    assert!(!is_refused(&caller("apiserver", 1), "a", 3 * BURST).await, "exempt");
}
