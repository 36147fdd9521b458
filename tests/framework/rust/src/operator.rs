//! What an operator does to a cluster in several tests.

use std::fs;
use std::path::Path;

use metastore_messages::authpb::Permission;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::health::HealthCheckRequest;
use metastore_messages::health::health_check_response::ServingStatus;
use metastore_messages::health::health_client::HealthClient;
use pb::auth_client::AuthClient;

use crate::client::Client;
use crate::cluster::{LIMIT, Members, launch};
use crate::eventually::eventually;
use crate::member::Core;

/// The name and the password that [`enable_auth`] gives root.
pub const ROOT: [&str; 2] = ["root", "secret"];

pub async fn id_of(core: &Core) -> u64 {
    let status = async || core.client().status(pb::StatusRequest {}).await.ok()?.header;
    eventually("the member answers", LIMIT, status).await.member_id
}

/// The members as this one knows them.
pub async fn listed(core: &Core) -> Vec<pb::Member> {
    let list = async || core.client().member_list(Default::default()).await.ok();
    eventually("the member answers", LIMIT, list).await.members
}

/// Waits until the log of a member has this text.
pub async fn logged(core: &Core, text: &str) {
    eventually(text, LIMIT, async || core.output().contains(text).then_some(())).await;
}

/// What gRPC's health service reports.
pub async fn is_serving(core: &Core) -> bool {
    let response =
        HealthClient::new(core.client().channel()).check(HealthCheckRequest::default()).await;
    response.unwrap().into_inner().status() == ServingStatus::Serving
}

/// Writes `DIFFERS` or `DAMAGED`, so that the next start fetches a snapshot before it opens the
/// store.
pub fn mark_for_snapshot(data: &Path, marker: &str) {
    let incoming = data.join("incoming");
    fs::create_dir_all(&incoming).expect("the directory is writable");
    fs::write(incoming.join(marker), "").expect("the directory is writable");
}

/// A cluster of the first member of the list.
pub async fn first_of(list: Vec<String>, more: &[(&str, &str)]) -> Members {
    let mut first = launch(&list[..1], 0, more);
    first.ready().await;
    Members { list, cores: vec![first] }
}

/// Adds the next member of the list, and does not start it.
pub async fn announce(members: &Members, is_learner: bool) -> u64 {
    let peer_ur_ls = vec![members.urls()[members.cores.len()].clone()];
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner };
    let add = async || members.client(0).member_add(request.clone()).await.ok()?.member;
    eventually("a member may be added", LIMIT, add).await.id
}

/// Starts the next member of the list.
pub fn launch_next(members: &mut Members) {
    let index = members.cores.len();
    members.cores.push(launch(&members.list[..=index], index, &[]));
}

/// Adds the next member of the list as a voter, and waits until it serves.
pub async fn add_voter(members: &mut Members) {
    announce(members, false).await;
    launch_next(members);
    members.ready().await;
    members.all_vote().await;
}

pub async fn make_leader(members: &Members, index: usize) {
    let request = pb::MoveLeaderRequest { target_id: id_of(&members.cores[index]).await };
    eventually("the member leads", LIMIT, async || {
        members.client(members.leader().await).move_leader(request).await.ok()?;
        (members.leader().await == index).then_some(())
    })
    .await;
}

/// Kills a member, and deletes its data.
pub fn lose_volume(core: &mut Core) {
    core.kill();
    fs::remove_dir_all(core.data()).unwrap();
}

/// As the manual says: the member starts with an empty directory. Returns when it votes, and its
/// predecessor is gone.
pub async fn replace(members: &mut Members, index: usize) {
    lose_volume(&mut members.cores[index]);
    members.cores[index].restart().await;
    members.all_vote().await;
}

/// Removes a member through `client` while it is down, so only the others can tell it.
pub async fn kill_and_remove(core: &mut Core, client: &Client) {
    let id = id_of(core).await;
    core.kill();
    let remove = async || client.member_remove(pb::MemberRemoveRequest { id }).await.ok();
    eventually("the member is removed", LIMIT, remove).await;
}

/// Adds a user with a role of the same name. The password is the name, too.
pub async fn add_user(client: &Client, name: &str, permission: Permission) {
    let mut auth = AuthClient::new(client.channel());
    let owned = || name.to_owned();
    let user = pb::AuthUserAddRequest { name: owned(), password: owned(), ..Default::default() };
    // The first user waits until the member is connected to every other one.
    eventually("the user is added", LIMIT, async || auth.user_add(user.clone()).await.ok()).await;
    auth.role_add(pb::AuthRoleAddRequest { name: owned() }).await.unwrap();
    let perm = Some(permission);
    let permission = pb::AuthRoleGrantPermissionRequest { name: owned(), perm };
    auth.role_grant_permission(permission).await.unwrap();
    let role = pb::AuthUserGrantRoleRequest { user: owned(), role: owned() };
    auth.user_grant_role(role).await.unwrap();
}

pub async fn enable_auth(client: &Client) {
    let mut auth = AuthClient::new(client.channel());
    let [name, password] = ROOT.map(str::to_owned);
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    auth.user_add(pb::AuthUserAddRequest { name, password, ..<_>::default() }).await.unwrap();
    auth.user_grant_role(grant).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
}
