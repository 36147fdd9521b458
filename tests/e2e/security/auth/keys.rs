//! Who a call is from, and which keys its request needs.

use metastore_messages::authpb::permission::Type::{Read, Readwrite, Write};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    OPEN, Operation, branches, bytes, delete_span, everything, key, missing, put, span, txn, watch,
    watch_prefix,
};
use tonic::Code;

use crate::harness::refusals::{DENIED, INVALID_TOKEN, NO_NAME, cancel_reason, refused};
use crate::harness::server::{Server, Settings, Site, is_etcd};
use crate::harness::users::{on_prefix, permission, user_role};

#[tokio::test]
async fn a_token_comes_in_either_header_with_or_without_bearer() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    let anyone = server.caller();
    for header in ["token", "authorization"] {
        for value in [root.token().to_owned(), format!("Bearer {}", root.token())] {
            let written = anyone.with(header, &value).set("a", "1").await;
            assert!(written.is_ok(), "{header}: {value}: {written:?}");
        }
    }
    let both = anyone.with("authorization", root.token()).with_token("wrong.1");
    refused(both.get("a").await, INVALID_TOKEN);
}

#[tokio::test]
async fn a_token_wins_over_a_certificate() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    let alice = server.caller().enable_auth().await.tenant("alice").await;
    let certified = server.dial.with_tls(site.client("root")).caller();
    certified.set("a", "1").await.unwrap();
    refused(certified.with_token(alice.token()).get("a").await, DENIED);
    refused(certified.with_token("wrong.1").get("a").await, INVALID_TOKEN);
}

#[tokio::test]
async fn a_common_name_is_a_user_only_with_client_cert_auth() {
    let site = Site::new();
    let server = site.start(&site.demanding().with("CLIENT_CERT_AUTH", false)).await;
    server.caller().enable_auth().await;
    refused(server.dial.with_tls(site.client("root")).caller().get("a").await, NO_NAME);
}

#[tokio::test]
async fn a_certificate_without_a_common_name_has_no_rights() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    server.caller().enable_auth().await;
    let nameless = server.dial.with_tls(site.client("")).caller();
    nameless.get("a").await.unwrap_err();
    nameless.ask("UserList", ()).await.unwrap_err();
    // A difference: etcd takes it for some user.
    assert_eq!(nameless.members().await.is_ok(), is_etcd());
}

#[tokio::test]
async fn the_form_of_a_request_is_checked_before_its_token() {
    let (server, _root) = Server::with_auth(&Settings::default()).await;
    let no_key = (Code::InvalidArgument, "etcdserver: key is not provided");
    let too_many = (Code::InvalidArgument, "etcdserver: too many operations in txn request");
    for caller in [server.caller(), server.caller().with_token("wrong.1")] {
        refused(caller.get("").await, no_key);
        refused(caller.set("", "1").await, no_key);
        refused(caller.ask("Txn", txn(vec![key("a").op(); 129])).await, too_many);
    }
}

#[tokio::test]
async fn a_range_needs_the_union_of_the_permissions_of_all_roles() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    root.add_user("bob", &[permission(Readwrite, "c", "e"), permission(Read, "x", OPEN)]).await;
    let own = [permission(Read, "a", "c"), permission(Read, "g", ""), permission(Write, "e", "g")];
    root.add_user("alice", &own).await;
    root.ask("UserGrantRole", user_role("alice", "bob")).await.unwrap();
    let alice = root.login("alice").await;
    for allowed in [span("b", "d"), span("a", "e"), key("g"), span("y", OPEN), key("zz")] {
        assert!(alice.ask("Range", allowed.clone()).await.is_ok(), "{allowed:?}");
    }
    for range in [span("b", "e\0"), key("e"), key("g\0"), span("g", "h"), span("w", OPEN)] {
        refused(alice.ask("Range", range.clone()).await, DENIED);
        let counted = pb::RangeRequest { count_only: true, serializable: true, ..range };
        refused(alice.ask("Range", counted).await, DENIED);
    }
    refused(alice.ask("Range", everything()).await, DENIED);
    alice.ask("DeleteRange", delete_span("c", "g")).await.unwrap();
    refused(alice.ask("DeleteRange", delete_span("b", "g")).await, DENIED);
    root.add_user("auditor", &[permission(Read, OPEN, OPEN)]).await;
    root.login("auditor").await.ask("Range", everything()).await.unwrap();
}

#[tokio::test]
async fn a_transaction_needs_its_compares_and_both_branches() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    let own = || put("alice/a", "1").op();
    let beyond = pb::Compare { range_end: bytes("b"), ..missing("alice/a") };
    for request in [
        branches([missing("other")], [own()], []),
        branches([beyond], [own()], []),
        branches([], [own()], [put("other", "1").op()]),
        branches([], [key("alice/a").op()], [key("other").op()]),
        branches([], [own(), delete_span("b", "c").op()], []),
    ] {
        refused(alice.ask("Txn", request).await, DENIED);
    }
    assert_eq!(alice.get("alice/a").await.unwrap(), "");
    alice.ask("Txn", branches([missing("alice/a")], [own()], [own()])).await.unwrap();
}

#[tokio::test]
async fn a_lease_needs_every_key_that_it_has() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    let id = alice.lease_with("alice/a", 600).await;
    let mut renewals = alice.keep_alive(id).await.unwrap();
    alice.ask("LeaseLeases", ()).await.unwrap();
    root.ask("Put", pb::PutRequest { lease: id, ..put("other", "1") }).await.unwrap();
    refused(renewals.renew(id).await, DENIED);
    refused(alice.ask("Put", pb::PutRequest { lease: id, ..put("alice/b", "1") }).await, DENIED);
    refused(alice.ask("LeaseRevoke", pb::LeaseRevokeRequest { id }).await, DENIED);
    refused(alice.ask("LeaseLeases", ()).await, DENIED);
    let not_found = (Code::NotFound, "etcdserver: requested lease not found");
    refused(alice.ask("LeaseRevoke", pb::LeaseRevokeRequest { id: 7 }).await, not_found);
}

#[tokio::test]
async fn a_refused_watch_leaves_its_stream_and_the_other_watches() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    root.add_user("alice", &[on_prefix(Read, "alice/")]).await;
    let mut watches = root.login("alice").await.watch(watch_prefix("alice/")).await.unwrap();
    for create in [watch("other"), watch(""), watch_prefix("alice")] {
        assert_eq!(watches.add(create).await, Err(cancel_reason(DENIED)));
    }
    root.set("other", "1").await.unwrap();
    root.set("alice/a", "1").await.unwrap();
    assert_eq!(watches.event().await, "alice/a");
}
