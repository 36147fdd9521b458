//! JSON Web Tokens: their methods, their claims, and their exchange with etcd.

use metastore_messages::authpb::permission::Type::Read;
use metastore_tests::client::requests::watch;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::skip::skip;
use serde_json::{Value, json};
use tonic::Code;

use crate::harness::files::Files;
use crate::harness::jwt::{SECRET, decoded, hmac_settings, signed, unsigned};
use crate::harness::refusals::{DENIED, INVALID_TOKEN, OLD_TOKEN, cancel_reason, refused};
use crate::harness::server::{ETCD, Server, Settings, assert_no_start, setting};
use crate::harness::users::{grant, named, new_password, on_prefix, password};
use metastore_tests::pki::in_days;

const P_256: &str = "EC -pkeyopt ec_paramgen_curve:P-256";

/// Writes `name.key` and `name.pub`, and returns the options that name them.
fn key_pair(files: &Files, name: &str, algorithm: &str) -> String {
    files.openssl(&format!("genpkey -algorithm {algorithm} -out {name}.key"));
    files.openssl(&format!("pkey -in {name}.key -pubout -out {name}.pub"));
    format!("pub-key={0}.pub,priv-key={0}.key", files.path(name))
}

fn tokens(options: &str) -> Settings {
    setting("AUTH_TOKEN", format!("jwt,{options}"))
}

/// A method of each family, and every curve, each with its settings.
fn methods(files: &Files) -> Vec<(&'static str, Settings)> {
    let rsa = key_pair(files, "rsa", "RSA");
    files.openssl("req -x509 -key rsa.key -subj /CN=jwt -out rsa.crt");
    let keys = [
        ("HS512", format!("priv-key={}", files.write("secret", SECRET))),
        ("RS256", rsa.replace(".pub", ".crt")),
        ("PS384", rsa),
        ("ES256", key_pair(files, "p256", P_256)),
        ("ES384", key_pair(files, "p384", "EC -pkeyopt ec_paramgen_curve:P-384")),
        ("ES512", key_pair(files, "p521", "EC -pkeyopt ec_paramgen_curve:P-521")),
        ("EdDSA", key_pair(files, "ed", "ED25519")),
    ];
    keys.map(|(method, keys)| (method, tokens(&format!("sign-method={method},{keys},ttl=10m"))))
        .into()
}

fn now() -> i64 {
    in_days(0).unix_timestamp()
}

#[tokio::test]
async fn each_method_signs_and_verifies() {
    let files = Files::new();
    for (method, settings) in methods(&files) {
        let before = now();
        let (_server, root) = Server::with_auth(&settings).await;
        root.set("a", "1").await.unwrap();
        let [header, mut claims] = decoded(root.token());
        assert_eq!((&header["alg"], &claims["username"]), (&json!(method), &json!("root")));
        assert_eq!(claims["revision"], root.auth_status().await.auth_revision);
        assert!((before..=now()).contains(&(claims["exp"].as_i64().unwrap() - 600)), "{claims}");
        claims["exp"] = json!(now() + 6000);
        let (_, signature) = root.token().rsplit_once('.').unwrap();
        let altered = format!("{}.{signature}", unsigned(method, &claims));
        refused(root.with_token(&altered).get("a").await, INVALID_TOKEN);
    }
}

#[tokio::test]
async fn etcd_takes_our_tokens_and_we_take_its() {
    if ETCD.is_none() {
        return skip("etcd was not built");
    }
    let files = Files::new();
    for (method, settings) in methods(&files) {
        // A short wait for etcd's first election.
        let quick = settings.clone().with("HEARTBEAT_INTERVAL", 20).with("ELECTION_TIMEOUT", 100);
        let etcd = Server::launch_as(true, &["http"], &quick);
        let (_ours, root) = Server::with_auth(&settings).await;
        let etcd = etcd.ready_for(None).await;
        let theirs = etcd.caller().enable_auth().await;
        assert!(theirs.with_token(root.token()).set("a", "1").await.is_ok(), "{method} at etcd");
        assert!(root.with_token(theirs.token()).set("a", "1").await.is_ok(), "{method} of etcd");
    }
}

#[tokio::test]
async fn a_token_outlives_changes_of_permissions_and_not_of_its_password() {
    let files = Files::new();
    let (mut server, root) = Server::with_auth(&hmac_settings(&files)).await;
    let alice = root.tenant("alice").await;
    let bob = root.tenant("bob").await;
    root.ask("RoleGrantPermission", grant("alice", on_prefix(Read, "more/"))).await.unwrap();
    alice.get("more/a").await.unwrap();
    root.ask("UserChangePassword", new_password("alice", "new")).await.unwrap();
    refused(alice.get("alice/a").await, OLD_TOKEN);
    bob.get("bob/a").await.unwrap();
    root.ask("UserDelete", named("bob")).await.unwrap();
    root.ask("RoleDelete", named("bob")).await.unwrap();
    refused(bob.get("bob/a").await, OLD_TOKEN);
    root.tenant("bob").await;
    refused(bob.get("bob/a").await, OLD_TOKEN);

    server.kill_and_restart().await;
    let root = server.caller().with_token(root.token());
    root.ask("AuthDisable", ()).await.unwrap();
    root.ask("AuthEnable", ()).await.unwrap();
    refused(root.get("a").await, OLD_TOKEN);
    // etcd does not look at the revision here.
    refused(root.ask("UserList", ()).await, OLD_TOKEN);
}

#[tokio::test]
async fn a_token_of_another_issuer_needs_its_claims() {
    let files = Files::new();
    let (_server, root) = Server::with_auth(&hmac_settings(&files)).await;
    root.add_certified("alice", &[on_prefix(Read, "alice/")]).await;
    let revision = root.auth_status().await.auth_revision;
    let with = |claims: Value| root.with_token(&signed("HS256", SECRET, &claims));
    let alice = with(json!({"username": "alice", "revision": revision}));
    alice.get("alice/a").await.unwrap();
    refused(alice.get("other").await, DENIED);
    for claims in [
        json!({}),
        json!([]),
        json!({"username": "alice"}),
        json!({"revision": revision}),
        json!({"username": 7, "revision": revision}),
        json!({"username": "alice", "revision": revision.to_string()}),
        json!({"username": "alice", "revision": revision, "exp": now() - 5}),
        json!({"username": "alice", "revision": revision, "exp": "never"}),
        json!({"username": "alice", "revision": revision, "nbf": now() + 600}),
    ] {
        refused(with(claims).get("alice/a").await, INVALID_TOKEN);
    }
}

#[tokio::test]
async fn a_token_does_not_choose_its_method() {
    let files = Files::new();
    let settings = tokens(&format!("sign-method=ES256,{}", key_pair(&files, "ec", P_256)));
    let (_server, root) = Server::with_auth(&settings).await;
    let [_, claims] = decoded(root.token());
    let public = files.read("ec.pub");
    for token in [
        format!("{}.", unsigned("none", &claims)),
        format!("{}.", unsigned("ES256", &claims)),
        unsigned("none", &claims),
        signed("HS256", public.as_bytes(), &claims),
        signed("ES256", public.as_bytes(), &claims),
        format!("{}.more", root.token()),
    ] {
        refused(root.with_token(&token).get("a").await, INVALID_TOKEN);
    }
}

#[tokio::test]
async fn with_only_a_public_key_tokens_are_verified_and_not_given() {
    let files = Files::new();
    let settings = tokens(&format!("sign-method=ES256,{}", key_pair(&files, "ec", P_256)));
    let (mut server, root) = Server::with_auth(&settings).await;
    server.set(&tokens(&format!("sign-method=ES256,pub-key={}", files.path("ec.pub"))));
    server.restart().await;
    server.caller().with_token(root.token()).set("a", "1").await.unwrap();
    let verify_only = (Code::Unknown, "auth: token signing attempted with verify-only key");
    refused(server.caller().try_login("root", &password("root")).await, verify_only);
}

#[tokio::test]
async fn wrong_options_stop_the_start() {
    let files = Files::new();
    let keys = key_pair(&files, "ec", P_256);
    key_pair(&files, "other", P_256);
    for options in [
        keys.clone(),
        "sign-method=ES256".to_owned(),
        format!("sign-method=none,{keys}"),
        format!("sign-method=RS256,{keys}"),
        format!("sign-method=ES256,sign-method=ES256,{keys}"),
        format!("sign-method=ES256,{keys},ttl"),
        format!("sign-method=ES256,{keys},ttl=soon"),
        format!("sign-method=ES256,{}", keys.replace("ec.pub", "other.pub")),
        format!("sign-method=ES256,{}", keys.replace("ec.key", "missing.key")),
        format!("sign-method=HS256,priv-key={}", files.write("empty", "")),
    ] {
        assert_no_start(&["http"], &tokens(&options), &["AUTH_TOKEN"]).await;
    }
    assert_no_start(&["http"], &setting("AUTH_TOKEN", "paseto"), &["AUTH_TOKEN"]).await;
}

#[tokio::test]
async fn an_open_stream_gets_no_new_watcher_and_renews_no_lease_after_the_expiry() {
    let files = Files::new();
    let (_server, root) = Server::with_auth(&hmac_settings(&files)).await;
    let lease = root.lease_with("leased", 600).await;
    let revision = root.auth_status().await.auth_revision;
    let claims = json!({"username": "root", "revision": revision, "exp": now() + 4});
    let brief = root.with_token(&signed("HS256", SECRET, &claims));
    let mut watches = brief.watch(watch("a")).await.unwrap();
    let mut renewals = brief.keep_alive(lease).await.unwrap();
    eventually("the token expires", LIMIT, async || brief.get("a").await.err()).await;
    assert_eq!(watches.add(watch("b")).await, Err(cancel_reason(INVALID_TOKEN)));
    refused(renewals.renew(lease).await, INVALID_TOKEN);
    root.set("a", "1").await.unwrap();
    assert_eq!(watches.event().await, "a", "an existing watcher continues, as in etcd");
}
