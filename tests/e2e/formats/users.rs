//! The users, roles and tokens of a release give the same access in this version.
//!
//! The directories have auth enabled. The first changes are in `state/`, and the last ones only in
//! the log. A text has a line `query: response` for each request, and the tokens that were issued.

use std::fmt::{Debug, Write};
use std::path::Path;

use metastore_messages::authpb::permission::Type;
use metastore_messages::authpb::{Permission, UserAddOptions};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{bytes, key, put};
use metastore_tests::client::{CallResult, Client};
use metastore_tests::cluster::{LIMIT, launch_by};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary, released_binary};
use pb::auth_client::AuthClient;
use tonic::transport::Channel;
use tonic::{Request, Response};

use crate::kept::{Release, reserve_peers, temporary};

/// The names of the archives, and their numbers of members.
const SAMPLES: [(&str, usize); 2] = [("users", 1), ("three-users", 3)];
const JWT_KEY: &str = "the key that signs the JWTs of the samples";
/// A hundred years: no token expires while a sample is in use.
const TTL: &str = "876000h";
/// The keys for which each token's access is recorded.
const KEYS: [&str; 4] = ["shop/a", "inbox", "other", "\u{0}"];

#[derive(Clone, Copy, Debug)]
enum Tokens {
    Jwt,
    Simple,
}

/// Starts the members whose directories are in `data`, and waits until they serve.
async fn start(program: &Path, data: &Path, list: &[String], tokens: Tokens) -> Vec<Core> {
    let key = data.join("jwt.key");
    std::fs::write(&key, JWT_KEY).unwrap();
    let kind = match tokens {
        Tokens::Jwt => format!("jwt,sign-method=HS256,priv-key={},ttl={TTL}", key.display()),
        Tokens::Simple => "simple".to_owned(),
    };
    let more = [
        ("METASTORE_AUTH_TOKEN", kind.as_str()),
        ("METASTORE_AUTH_TOKEN_TTL", TTL),
        ("METASTORE_BCRYPT_COST", "4"),
    ];
    let launch = |index: usize| {
        let data = data.join(format!("m{index}"));
        launch_by(|given| Core::launch_program(program, &data, given), list, index, &more)
    };
    let mut cores: Vec<_> = (0..list.len()).map(launch).collect();
    for core in &mut cores {
        core.ready().await;
    }
    cores
}

fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

async fn login(client: &Client, name: &str, password: &str) -> CallResult<String> {
    let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    Ok(AuthClient::new(client.channel()).authenticate(request).await?.into_inner().token)
}

/// Changes users and roles. The token is empty while auth is off.
struct Admin {
    auth: AuthClient<Channel>,
    token: String,
}

impl Admin {
    /// The password is the name.
    async fn add_user(&mut self, name: &str, roles: &[&str]) {
        let password = name.to_owned();
        let name = name.to_owned();
        let user = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
        // The first change waits until the leader knows that every member supports users.
        let add = async || self.auth.user_add(with(&self.token, user.clone())).await.ok();
        eventually("the user is added", LIMIT, add).await;
        for role in roles {
            let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: (*role).into() };
            self.auth.user_grant_role(with(&self.token, grant)).await.unwrap();
        }
    }

    async fn add_role(&mut self, name: &str, permissions: &[(Type, &str, &str)]) {
        let role = pb::AuthRoleAddRequest { name: name.into() };
        self.auth.role_add(with(&self.token, role)).await.unwrap();
        for &(kind, key, end) in permissions {
            let perm =
                Permission { perm_type: kind.into(), key: bytes(key), range_end: bytes(end) };
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm: Some(perm) };
            self.auth.role_grant_permission(with(&self.token, grant)).await.unwrap();
        }
    }

    async fn first_changes(&mut self) {
        self.add_user("root", &["root"]).await;
        self.add_role("shop", &[(Type::Readwrite, "shop/", "shop0"), (Type::Write, "inbox", "")])
            .await;
        self.add_role("reader", &[(Type::Read, "\0", "\0")]).await;
        self.add_role("dropped", &[(Type::Readwrite, "other", "")]).await;
        self.add_user("shop", &["shop", "dropped"]).await;
        self.add_user("demoted", &["shop", "reader"]).await;
        self.add_user("changed", &["reader"]).await;
        self.add_user("deleted", &["reader"]).await;
        let options = Some(UserAddOptions { no_password: true });
        let certified =
            pb::AuthUserAddRequest { name: "certified".into(), options, ..Default::default() };
        self.auth.user_add(certified).await.unwrap();
        self.auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    }

    /// Each kind of change that takes access away.
    async fn last_changes(&mut self) {
        let auth = &mut self.auth;
        let token = &self.token;
        let name = "changed".into();
        let password = "new".into();
        let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
        auth.user_change_password(with(token, change)).await.unwrap();
        let user = pb::AuthUserDeleteRequest { name: "deleted".into() };
        auth.user_delete(with(token, user)).await.unwrap();
        let role = pb::AuthUserRevokeRoleRequest { name: "demoted".into(), role: "shop".into() };
        auth.user_revoke_role(with(token, role)).await.unwrap();
        let role = pb::AuthRoleDeleteRequest { role: "dropped".into() };
        auth.role_delete(with(token, role)).await.unwrap();
        self.add_role("late", &[(Type::Write, "inbox", ""), (Type::Read, "other", "")]).await;
        self.add_user("late", &["late"]).await;
        let role = "late".into();
        let key = bytes("other");
        let range_end = bytes("");
        let permission = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
        self.auth.role_revoke_permission(with(&self.token, permission)).await.unwrap();
    }
}

/// A line `token KIND USER: TOKEN` for each of these users.
async fn issue(client: &Client, tokens: Tokens, users: &[&str]) -> String {
    let mut lines = String::new();
    for user in users {
        let token = login(client, user, user).await.unwrap();
        writeln!(lines, "token {tokens:?} {user}: {token}").unwrap();
    }
    lines
}

/// Returns the lines of the tokens.
async fn write_directories(data: &Path, list: &[String]) -> String {
    let early = ["root", "shop", "demoted", "changed", "deleted"];
    let mut issued = String::new();
    for tokens in [Tokens::Jwt, Tokens::Simple] {
        let mut cores = start(&released_binary(), data, list, tokens).await;
        let client = cores[0].client();
        if issued.is_empty() {
            let auth = AuthClient::new(client.channel());
            Admin { auth, token: String::new() }.first_changes().await;
        }
        issued += &issue(&client, tokens, &early).await;
        for core in &mut cores {
            assert!(core.stop().await.success());
        }
    }
    let mut cores = start(&released_binary(), data, list, Tokens::Simple).await;
    // The third member misses the last changes, and must get them from the logs of the others.
    if let Some(third) = cores.get_mut(2) {
        assert!(third.stop().await.success());
    }
    let client = cores[0].client();
    let token = login(&client, "root", "root").await.unwrap();
    Admin { auth: AuthClient::new(client.channel()), token }.last_changes().await;
    issued += &issue(&client, Tokens::Simple, &["late"]).await;
    cores.iter_mut().take(2).for_each(Core::kill);
    issued
}

/// Lets the release write its directories and their texts (`make keep-data`).
pub(crate) async fn keep(release: &Release) {
    let (list, _lock) = reserve_peers();
    for (name, count) in SAMPLES {
        let data = temporary();
        let list = &list[..count];
        let issued = write_directories(data.path(), list).await;
        release.pack(name, data.path());
        let mut text = issued.clone();
        for tokens in [Tokens::Simple, Tokens::Jwt] {
            let cores = start(&released_binary(), data.path(), list, tokens).await;
            text += &ask(&cores[0].client(), tokens, &issued).await;
        }
        release.keep_responses(name, &text);
    }
}

fn shown<T, U: Debug>(result: CallResult<Response<T>>, part: impl FnOnce(T) -> U) -> String {
    match result {
        Ok(response) => format!("{:?}", part(response.into_inner())),
        Err(status) => status.message().to_owned(),
    }
}

/// The users and roles, and what each token in `issued` may do. Each line begins with `tokens`.
async fn ask(client: &Client, tokens: Tokens, issued: &str) -> String {
    let root = login(client, "root", "root").await.unwrap();
    let mut lines = tables(client, &root).await;
    for (name, password) in [("shop", "shop"), ("changed", "changed"), ("changed", "new")] {
        let result = login(client, name, password).await.map(Response::new);
        lines.push(format!("login {name} with {password}: {}", shown(result, |_| "ok")));
    }
    let issued = issued.lines().filter_map(|line| line.strip_prefix("token ")?.split_once(": "));
    for (owner, token) in issued.chain([("nobody", "")]) {
        let mut outcomes = Vec::new();
        for name in KEYS {
            outcomes.push(shown(client.kv().range(with(token, key(name))).await, |_| "read"));
            outcomes.push(shown(client.kv().put(with(token, put(name, ""))).await, |_| "write"));
        }
        lines.push(format!("access of {owner}: {}", outcomes.join(", ")));
    }
    lines.iter().fold(String::new(), |text, line| format!("{text}{tokens:?} {line}\n"))
}

async fn tables(client: &Client, root: &str) -> Vec<String> {
    let mut auth = AuthClient::new(client.channel());
    let status = auth.auth_status(with(root, pb::AuthStatusRequest {})).await;
    let mut lines = vec![format!("status: {}", shown(status, |it| (it.enabled, it.auth_revision)))];
    let users = auth.user_list(with(root, pb::AuthUserListRequest {})).await.unwrap();
    for name in users.into_inner().users {
        let user = auth.user_get(with(root, pb::AuthUserGetRequest { name: name.clone() })).await;
        lines.push(format!("user {name}: {}", shown(user, |it| it.roles)));
    }
    let roles = auth.role_list(with(root, pb::AuthRoleListRequest {})).await.unwrap();
    for name in roles.into_inner().roles {
        let role = auth.role_get(with(root, pb::AuthRoleGetRequest { role: name.clone() })).await;
        let parts = |it: Permission| (it.perm_type, it.key, it.range_end);
        let role = shown(role, |it| it.perm.into_iter().map(parts).collect::<Vec<_>>());
        lines.push(format!("role {name}: {role}"));
    }
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_roles_and_tokens_of_each_release_give_the_same_access() {
    let (list, _lock) = reserve_peers();
    for (name, count) in SAMPLES {
        for release in Release::all_with(name) {
            let data = release.unpacked(name);
            let text = release.responses(name);
            for tokens in [Tokens::Simple, Tokens::Jwt] {
                let kept = text.lines().filter(|line| line.starts_with(&format!("{tokens:?} ")));
                let kept: Vec<_> = kept.collect();
                assert!(kept.len() > 20, "{release:?}: {name}.txt is incomplete");
                for core in &start(&core_binary(), data.path(), &list[..count], tokens).await {
                    let now = ask(&core.client(), tokens, &text).await;
                    assert_eq!(now.lines().collect::<Vec<_>>(), kept, "{release:?}: {name}");
                }
            }
        }
    }
}
