//! The 17 RPCs of the service Auth: their answers, the order of their checks, and the auth
//! revision.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use metastore_messages::authpb::Permission;
use metastore_messages::authpb::permission::Type::{Read, Readwrite, Write};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::revision;
use prost::Message;
use tonic::Code::{self, FailedPrecondition, InvalidArgument};

use crate::harness::caller::Caller;
use crate::harness::refusals::{
    DENIED, HAS_NO_PASSWORD, INVALID_TOKEN, LOGIN_FAILED, MANAGEMENT, NO_NAME, NO_ROLE, NO_USER,
    NOT_ENABLED, refused,
};
use crate::harness::server::{Server, Settings, is_etcd};
use crate::harness::users::{
    grant, named, new_password, new_user, on_prefix, password, permission, revocation, user_role,
    without_password,
};

/// A server with auth off, where every client may manage users.
async fn open() -> (Server, Caller) {
    let server = Server::start(&Settings::default()).await;
    let anyone = server.caller();
    (server, anyone)
}

async fn closed() -> (Server, Caller) {
    Server::with_auth(&Settings::default()).await
}

async fn roles_of(caller: &Caller, user: &str) -> Vec<String> {
    caller.call::<pb::AuthUserGetResponse>("UserGet", named(user)).await.unwrap().roles
}

async fn permissions_of(caller: &Caller, role: &str) -> Vec<Permission> {
    caller.call::<pb::AuthRoleGetResponse>("RoleGet", named(role)).await.unwrap().perm
}

#[tokio::test]
async fn auth_is_enabled_only_with_a_root_that_has_its_role() {
    let (_server, anyone) = open().await;
    let no_root = (FailedPrecondition, "etcdserver: root user does not exist");
    refused(anyone.ask("AuthEnable", ()).await, no_root);
    anyone.ask("UserAdd", new_user("root", &password("root"))).await.unwrap();
    let no_role = (FailedPrecondition, "etcdserver: root user does not have root role");
    refused(anyone.ask("AuthEnable", ()).await, no_role);
    assert!(!anyone.auth_status().await.enabled);
    anyone
        .ask("UserGrantRole", user_role("root", "root"))
        .await
        .expect("the role needs no RoleAdd");
    anyone.ask("AuthEnable", ()).await.unwrap();
    assert!(anyone.auth_status().await.enabled);
    anyone.login("root").await.ask("AuthEnable", ()).await.expect("it is on already");
}

#[tokio::test]
async fn with_auth_off_no_token_is_given_or_looked_at() {
    let (_server, anyone) = open().await;
    anyone.ask("AuthDisable", ()).await.expect("it is off already");
    anyone.add_root().await;
    refused(anyone.try_login("root", &password("root")).await, NOT_ENABLED);
    refused(anyone.try_login("nobody", "wrong").await, NOT_ENABLED);
    let wrong = anyone.with_token("wrong");
    wrong.set("a", "1").await.unwrap();
    wrong.ask("UserList", ()).await.unwrap();
}

#[tokio::test]
async fn auth_disable_opens_the_store_keeps_the_users_and_ends_their_tokens() {
    let (server, root) = closed().await;
    let anyone = server.caller();
    let alice = root.tenant("alice").await;
    root.ask("AuthDisable", ()).await.unwrap();
    anyone.set("a", "1").await.unwrap();
    anyone.ask("AuthEnable", ()).await.unwrap();
    refused(alice.get("alice/a").await, INVALID_TOKEN);
    anyone.login("alice").await.get("alice/a").await.unwrap();
}

#[tokio::test]
async fn a_wrong_password_and_an_unknown_user_get_one_answer() {
    let (server, _root) = closed().await;
    for (name, password) in [("root", "wrong"), ("root", ""), ("nobody", "wrong"), ("", "")] {
        refused(server.caller().try_login(name, password).await, LOGIN_FAILED);
    }
}

#[tokio::test]
async fn users_are_added_listed_and_deleted() {
    let (_server, anyone) = open().await;
    refused(anyone.ask("UserAdd", new_user("", "secret")).await, NO_NAME);
    for name in ["zoe", "émile", "adam"] {
        anyone.ask("UserAdd", new_user(name, "secret")).await.unwrap();
    }
    let exists = (FailedPrecondition, "etcdserver: user name already exists");
    refused(anyone.ask("UserAdd", new_user("zoe", "other")).await, exists);
    let list =
        async || anyone.call::<pb::AuthUserListResponse>("UserList", ()).await.unwrap().users;
    assert_eq!(list().await, ["adam", "zoe", "émile"]);
    anyone.ask("UserDelete", named("zoe")).await.unwrap();
    assert_eq!(list().await, ["adam", "émile"]);
    for name in ["zoe", ""] {
        refused(anyone.ask("UserDelete", named(name)).await, NO_USER);
        refused(anyone.ask("UserGet", named(name)).await, NO_USER);
        refused(anyone.ask("UserChangePassword", new_password(name, "secret")).await, NO_USER);
    }
}

#[tokio::test]
async fn roles_are_added_listed_and_deleted_from_every_user() {
    let (_server, anyone) = open().await;
    let empty = (InvalidArgument, "etcdserver: role name is empty");
    refused(anyone.ask("RoleAdd", named("")).await, empty);
    anyone.add_user("bob", &[]).await;
    anyone.add_user("alice", &[]).await;
    anyone.ask("UserGrantRole", user_role("bob", "alice")).await.unwrap();
    let exists = (FailedPrecondition, "etcdserver: role name already exists");
    refused(anyone.ask("RoleAdd", named("bob")).await, exists);
    let list =
        async || anyone.call::<pb::AuthRoleListResponse>("RoleList", ()).await.unwrap().roles;
    assert_eq!(list().await, ["alice", "bob"]);
    assert_eq!(roles_of(&anyone, "bob").await, ["alice", "bob"]);
    anyone.ask("RoleDelete", named("alice")).await.unwrap();
    assert_eq!(list().await, ["bob"]);
    assert_eq!(roles_of(&anyone, "bob").await, ["bob"]);
    assert_eq!(roles_of(&anyone, "alice").await, [""; 0]);
    refused(anyone.ask("RoleDelete", named("alice")).await, NO_ROLE);
    refused(anyone.ask("RoleGet", named("alice")).await, NO_ROLE);
}

#[tokio::test]
async fn a_grant_or_revocation_of_a_role_checks_the_user_first() {
    let (_server, anyone) = open().await;
    anyone.add_user("alice", &[]).await;
    refused(anyone.ask("UserGrantRole", user_role("nobody", "none")).await, NO_USER);
    refused(anyone.ask("UserGrantRole", user_role("alice", "none")).await, NO_ROLE);
    anyone.ask("UserGrantRole", user_role("alice", "alice")).await.expect("she has it already");
    assert_eq!(roles_of(&anyone, "alice").await, ["alice"]);
    refused(anyone.ask("UserRevokeRole", user_role("nobody", "none")).await, NO_USER);
    anyone.ask("UserRevokeRole", user_role("alice", "alice")).await.unwrap();
    let not_granted = (FailedPrecondition, "etcdserver: role is not granted to the user");
    for role in ["alice", "none"] {
        refused(anyone.ask("UserRevokeRole", user_role("alice", role)).await, not_granted);
    }
}

#[tokio::test]
async fn root_stays_while_auth_is_on() {
    let (server, root) = closed().await;
    refused(root.ask("RoleGet", named("root")).await, NO_ROLE);
    refused(root.ask("RoleDelete", named("root")).await, MANAGEMENT);
    root.ask("RoleAdd", named("root")).await.unwrap();
    assert_eq!(permissions_of(&root, "root").await, [permission(Readwrite, "", "\0")]);
    refused(root.ask("UserDelete", named("root")).await, MANAGEMENT);
    refused(root.ask("UserRevokeRole", user_role("root", "root")).await, MANAGEMENT);
    root.ask("AuthDisable", ()).await.unwrap();
    let anyone = server.caller();
    anyone.ask("UserRevokeRole", user_role("root", "root")).await.unwrap();
    anyone.ask("RoleDelete", named("root")).await.unwrap();
    anyone.ask("UserDelete", named("root")).await.unwrap();
}

#[tokio::test]
async fn the_role_root_makes_any_user_an_administrator() {
    let (_server, root) = closed().await;
    let alice = root.tenant("alice").await;
    root.ask("UserGrantRole", user_role("alice", "root")).await.unwrap();
    alice.set("other", "1").await.unwrap();
    alice.ask("UserRevokeRole", user_role("alice", "root")).await.unwrap();
    refused(alice.ask("UserList", ()).await, DENIED);
}

#[tokio::test]
async fn the_right_is_checked_before_a_name_is_looked_up() {
    let (_server, root) = closed().await;
    let alice = root.tenant("alice").await;
    for method in ["UserGet", "UserDelete", "RoleGet", "RoleDelete"] {
        refused(alice.ask(method, named("none")).await, DENIED);
    }
    refused(alice.ask("UserAdd", new_user("", "secret")).await, DENIED);
    refused(alice.ask("UserDelete", named("root")).await, DENIED);
    refused(alice.ask("RoleAdd", named("")).await, DENIED);
}

#[tokio::test]
async fn a_permission_is_checked_before_its_role() {
    let (_server, anyone) = open().await;
    let none = pb::AuthRoleGrantPermissionRequest { name: "none".into(), perm: None };
    let not_given = (InvalidArgument, "etcdserver: permission not given");
    refused(anyone.ask("RoleGrantPermission", none).await, not_given);
    for (key, end) in [("", ""), ("", "\0"), ("b", "a"), ("b", "b")] {
        let request = grant("none", permission(Read, key, end));
        refused(anyone.ask("RoleGrantPermission", request).await, MANAGEMENT);
    }
    let valid = || permission(Read, "a", "");
    refused(anyone.ask("RoleGrantPermission", grant("none", valid())).await, NO_ROLE);
    refused(anyone.ask("RoleRevokePermission", revocation("none", valid())).await, NO_ROLE);
}

#[tokio::test]
async fn permissions_are_listed_by_key_and_revoked_by_their_exact_range() {
    let (_server, anyone) = open().await;
    let a = permission(Write, "a", "c");
    let b = permission(Read, "b", "");
    let c = on_prefix(Read, "c");
    anyone.add_user("alice", &[c.clone(), a.clone(), b.clone()]).await;
    assert_eq!(permissions_of(&anyone, "alice").await, [a.clone(), b.clone(), c.clone()]);
    let not_granted = (FailedPrecondition, "etcdserver: permission is not granted to the role");
    for (key, end) in [("a", ""), ("a", "b"), ("b", "c")] {
        let request = revocation("alice", permission(Read, key, end));
        refused(anyone.ask("RoleRevokePermission", request).await, not_granted);
    }
    anyone.ask("RoleRevokePermission", revocation("alice", a)).await.unwrap();
    assert_eq!(permissions_of(&anyone, "alice").await, [b, c]);
}

#[tokio::test]
async fn a_second_grant_of_a_range_replaces_the_first() {
    let (_server, root) = closed().await;
    let narrowed = [permission(Readwrite, "a", "c"), permission(Read, "a", "c")];
    root.add_user("alice", &narrowed).await;
    assert_eq!(permissions_of(&root, "alice").await, narrowed[1..]);
    // A difference: etcd looks only at the first permission of a key, and appends.
    root.add_user("bob", &[&[permission(Read, "a", "")], &narrowed[..]].concat()).await;
    assert_eq!(permissions_of(&root, "bob").await.len(), if is_etcd() { 3 } else { 2 });
    assert_eq!(root.login("bob").await.set("b", "1").await.is_ok(), is_etcd());
}

#[tokio::test]
async fn each_change_raises_the_auth_revision_and_none_the_revision_of_keys() {
    let (server, anyone) = open().await;
    let read = || permission(Read, "a", "");
    let steps = [
        ("AuthDisable", vec![], 0),
        ("UserAdd", new_user("root", "secret").encode_to_vec(), 1),
        ("UserGrantRole", user_role("root", "root").encode_to_vec(), 1),
        ("UserGrantRole", user_role("root", "root").encode_to_vec(), 0),
        ("UserChangePassword", new_password("root", &password("root")).encode_to_vec(), 1),
        ("RoleAdd", named("role").encode_to_vec(), 1),
        ("RoleGrantPermission", grant("role", read()).encode_to_vec(), 1),
        ("RoleGrantPermission", grant("role", read()).encode_to_vec(), 1),
        ("RoleRevokePermission", revocation("role", read()).encode_to_vec(), 1),
        ("UserAdd", without_password("alice").encode_to_vec(), 1),
        ("UserChangePassword", new_password("alice", "secret").encode_to_vec(), 1),
        ("UserGrantRole", user_role("alice", "role").encode_to_vec(), 1),
        ("UserRevokeRole", user_role("alice", "role").encode_to_vec(), 1),
        ("RoleDelete", named("role").encode_to_vec(), 1),
        ("UserDelete", named("alice").encode_to_vec(), 1),
        ("UserList", vec![], 0),
        ("AuthEnable", vec![], 0),
    ];
    let keys = anyone.set("a", "1").await.unwrap();
    let mut expected = 1;
    for (method, request, step) in steps {
        let path = format!("/etcdserverpb.Auth/{method}");
        // Every response has the header as its first field.
        let mut call = anyone.begin::<pb::AuthEnableResponse>(&path, request, true).await.unwrap();
        assert_eq!(revision(&call.next().await.unwrap().header), keys, "{method}");
        expected += step;
        assert_eq!(anyone.auth_status().await.auth_revision, expected, "{method}");
    }
    let root = anyone.login("root").await;
    refused(root.ask("UserDelete", named("alice")).await, NO_USER);
    assert_eq!(anyone.auth_status().await.auth_revision, expected, "a login and a refusal");
    root.ask("AuthDisable", ()).await.unwrap();
    assert_eq!(anyone.auth_status().await.auth_revision, expected + 1);
    assert_eq!(server.metric("etcd_debugging_auth_revision").await, Some((expected + 1) as f64));
}

#[tokio::test]
async fn a_new_password_replaces_the_old_one() {
    let (server, root) = closed().await;
    // The second login may come from a cache.
    root.tenant("alice").await.login("alice").await;
    root.ask("UserChangePassword", new_password("alice", "new")).await.unwrap();
    refused(server.caller().try_login("alice", &password("alice")).await, LOGIN_FAILED);
    server.caller().try_login("alice", "new").await.unwrap();
}

#[tokio::test]
async fn a_user_without_a_password_never_gets_one() {
    let (server, root) = closed().await;
    let request = pb::AuthUserAddRequest { password: "given".into(), ..without_password("alice") };
    root.ask("UserAdd", request).await.unwrap();
    refused(server.caller().try_login("alice", "given").await, HAS_NO_PASSWORD);
    root.ask("UserChangePassword", new_password("alice", "changed")).await.unwrap();
    refused(server.caller().try_login("alice", "changed").await, HAS_NO_PASSWORD);
}

#[tokio::test]
async fn a_hash_is_taken_for_a_change_of_password_and_not_for_a_new_user() {
    let (server, root) = closed().await;
    // Of the password "hashed".
    let hashed_password =
        BASE64_STANDARD.encode("$2a$04$metastoremetastoremetedhrENZ5cz27xispCiANjsQqv4RMXqFq");
    let given = hashed_password.clone();
    let request = pb::AuthUserAddRequest { hashed_password: given, ..new_user("alice", "plain") };
    root.ask("UserAdd", request).await.unwrap();
    refused(server.caller().try_login("alice", "hashed").await, LOGIN_FAILED);
    let request =
        pb::AuthUserChangePasswordRequest { hashed_password, ..new_password("alice", "") };
    root.ask("UserChangePassword", request).await.unwrap();
    server.caller().try_login("alice", "hashed").await.unwrap();
}

#[tokio::test]
async fn a_new_password_has_at_most_72_bytes_and_a_login_compares_as_many() {
    let (server, root) = closed().await;
    let [longest, too_long] = [72, 73].map(|len| "p".repeat(len));
    let exceeds = (Code::Unknown, "bcrypt: password length exceeds 72 bytes");
    refused(root.ask("UserAdd", new_user("alice", &too_long)).await, exceeds);
    root.ask("UserAdd", new_user("alice", &longest)).await.unwrap();
    refused(root.ask("UserChangePassword", new_password("alice", &too_long)).await, exceeds);
    server.caller().try_login("alice", &longest).await.unwrap();
    refused(server.caller().try_login("alice", &longest[1..]).await, LOGIN_FAILED);
    server.caller().try_login("alice", &too_long).await.unwrap();

    // The 72nd byte is the first one of a letter.
    let long = format!("{}é{}", &longest[1..], "p".repeat(5000));
    let hashed_password =
        BASE64_STANDARD.encode("$2b$04$metastoremetastoremeteEzwb1B0QmXJHll.8Wb5GlV13v/unVum");
    let request =
        pb::AuthUserChangePasswordRequest { hashed_password, ..new_password("alice", "") };
    root.ask("UserChangePassword", request).await.unwrap();
    server.caller().try_login("alice", &long).await.unwrap();
    refused(server.caller().try_login("alice", &long.replace('é', "e")).await, LOGIN_FAILED);
}

#[tokio::test]
async fn an_empty_password_logs_no_client_in() {
    let (server, root) = closed().await;
    root.ask("UserAdd", new_user("alice", "")).await.unwrap();
    // A difference: etcd lets every client in as this user.
    assert_eq!(server.caller().try_login("alice", "").await.is_ok(), is_etcd());
    root.add_user("bob", &[]).await;
    root.ask("UserChangePassword", new_password("bob", "")).await.unwrap();
    refused(server.caller().try_login("bob", "").await, LOGIN_FAILED);
    refused(server.caller().try_login("bob", &password("bob")).await, LOGIN_FAILED);
}
