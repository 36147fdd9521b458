//! A rolling upgrade from a release, while clients write, read and watch
//! (`make test-upgrade`).

use std::path::PathBuf;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{key, put};
use metastore_tests::client::{CallResult, Client, assert_refused};
use metastore_tests::cluster::{LIMIT, Members, launch_by, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary, released_binary};
use metastore_tests::operator::{announce, id_of, kill_and_remove, make_leader};
use metastore_tests::seed::seeded;
use metastore_tests::volume::Volume;
use pb::auth_client::AuthClient;
use pb::maintenance_client::MaintenanceClient;
use tempfile::TempDir;
use tokio::time::sleep;
use tonic::{Code, Request};

use metastore_tests::load::{Load, Totals};

use crate::renewals::outlives;
use crate::stalled_disks::start_on;

/// Acknowledged writes after each step, before the next one begins.
const WRITES: u64 = 300;
const PASSWORD: &str = "a password";

#[derive(Debug, Clone, Copy)]
enum Version {
    Released,
    New,
}

impl Version {
    fn program(self) -> PathBuf {
        match self {
            Self::Released => released_binary(),
            Self::New => core_binary(),
        }
    }
}

struct Upgrade {
    members: Members,
    load: Load,
    _data: TempDir,
}

impl Upgrade {
    /// Three members of the release, under load.
    async fn start() -> Self {
        let list = list(3);
        let data = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
        let cheap = [("METASTORE_BCRYPT_COST", "4")];
        let launch = |index: usize| {
            let data = data.path().join(index.to_string());
            let program = Version::Released.program();
            launch_by(|given| Core::launch_program(&program, &data, given), &list, index, &cheap)
        };
        let mut members = Members { cores: (0..3).map(launch).collect(), list };
        members.ready().await;
        let load = Load::start(members.cores.iter().map(Core::url).collect(), &mut seeded());
        let mut upgrade = Self { members, load, _data: data };
        upgrade.settle("three members of the release").await;
        upgrade
    }

    /// Waits until all members vote and have the same history, and the watches have all events.
    async fn settle(&mut self, step: &str) {
        self.members.ready().await;
        self.members.all_vote().await;
        let goal = self.load.written() + WRITES;
        eventually("writes go on", LIMIT, async || (self.load.written() >= goal).then_some(()))
            .await;
        self.members.assert_same_history().await;
        self.load.check().await;
        self.load.compact().await;
        eprintln!("{step}: {} writes", self.load.written());
    }

    /// The member's id, and its term if it is the leader.
    async fn raft_status(&self, index: usize) -> (u64, Option<u64>) {
        let status = self.members.client(index).status(pb::StatusRequest {}).await.unwrap();
        let id = status.header.unwrap().member_id;
        (id, (status.leader == id).then_some(status.raft_term))
    }

    /// Stops a member, and starts the new version on its data.
    async fn upgrade(&mut self, index: usize) {
        let (id, _) = self.raft_status(index).await;
        let core = &mut self.members.cores[index];
        assert!(core.stop().await.success());
        core.set_program(&Version::New.program());
        core.launch_again();
        self.settle(&format!("member {index} is upgraded")).await;
        assert_eq!(self.raft_status(index).await.0, id, "the member keeps its id");
    }

    /// A member loses its data, and joins again as `version`. Only a join during which `leader`
    /// stays the leader counts.
    async fn join(&mut self, index: usize, version: Version, leader: usize) {
        for _attempt in 0..3 {
            make_leader(&self.members, leader).await;
            let (lost, _) = self.raft_status(index).await;
            let (_, term) = self.raft_status(leader).await;
            let core = &mut self.members.cores[index];
            core.kill();
            std::fs::remove_dir_all(core.data()).unwrap();
            core.set_program(&version.program());
            core.launch_again();
            self.settle(&format!("member {index} has joined from {leader} as {version:?}")).await;
            assert_ne!(self.raft_status(index).await.0, lost, "an empty volume gets a new id");
            if term.is_some() && self.raft_status(leader).await.1 == term {
                return;
            }
        }
        panic!("the leader has changed during each of three joins");
    }

    async fn add_root(&self, index: usize) -> CallResult<()> {
        let name = "root".to_owned();
        let password = PASSWORD.to_owned();
        let request = pb::AuthUserAddRequest { name, password, ..Default::default() };
        AuthClient::new(self.members.client(index).channel()).user_add(request).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of a release: make test-upgrade"]
async fn a_rolling_upgrade_loses_no_write_and_no_event() {
    let mut cluster = Upgrade::start().await;
    // A follower is upgraded first. Then the new version is a minority, and later a majority.
    make_leader(&cluster.members, 2).await;
    cluster.upgrade(0).await;
    cluster.join(0, Version::New, 2).await;
    cluster.join(1, Version::Released, 0).await;
    cluster.upgrade(1).await;
    cluster.join(2, Version::Released, 1).await;
    cluster.join(1, Version::New, 2).await;
    // The last member of the release leads, and transfers leadership when it stops.
    make_leader(&cluster.members, 2).await;
    cluster.upgrade(2).await;

    let Upgrade { mut members, load, _data } = cluster;
    let Totals { written, read, events, longest_pause } = load.stop().await;
    eprintln!(
        "{written} writes, {read} reads, {events} events; the longest pause of a writer was {longest_pause:.1?}"
    );
    stop_without_errors(&mut members).await;
}

/// The first member is of one version, and the two others are of another.
async fn errors_are_understood(first: Version, others: Version) {
    let with_learner = list(4);
    let list = with_learner[..3].to_vec();
    let data = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let launch = |index: usize| {
        let data = data.path().join(index.to_string());
        let program = if index == 0 { first } else { others }.program();
        launch_by(|given| Core::launch_program(&program, &data, given), &list, index, &[])
    };
    let mut members = Members { cores: (0..3).map(launch).collect(), list };
    members.ready().await;
    members.all_vote().await;
    make_leader(&members, 1).await;
    let client = members.client(0);
    let id = id_of(&members.cores[0]).await;

    let not_found = client.member_promote(pb::MemberPromoteRequest { id: 7 }).await;
    assert_refused(not_found, Code::NotFound, "etcdserver: member not found");
    let not_learner = "etcdserver: can only promote a learner member";
    let of_voter = client.member_promote(pb::MemberPromoteRequest { id }).await;
    assert_refused(of_voter, Code::FailedPrecondition, not_learner);
    members.list = with_learner;
    let learner = announce(&members, true).await;
    let of_learner = client.member_promote(pb::MemberPromoteRequest { id: learner }).await;
    let not_ready = format!("{not_learner} which is in sync with leader");
    assert_refused(of_learner, Code::FailedPrecondition, &not_ready);

    // The member misses its removal, and learns of it only from the refusals of its connections.
    let leader = members.client(1);
    kill_and_remove(&mut members.cores[0], &leader).await;
    members.cores[0].launch_again();
    assert_eq!(members.cores[0].process().ended().await.code(), Some(65));
    assert!(members.cores[0].output().contains("this member was removed from the cluster"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_errors_of_other_members_are_understood() {
    errors_are_understood(Version::New, Version::New).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of a release: make test-upgrade"]
async fn the_errors_between_two_releases_are_understood_in_both_directions() {
    errors_are_understood(Version::New, Version::Released).await;
    errors_are_understood(Version::Released, Version::New).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of a release: make test-upgrade"]
async fn a_rollback_reads_the_log_with_each_compression() {
    const SETTING: &str = "METASTORE_RAFT_LOG_COMPRESSION";
    let mut cluster = Upgrade::start().await;
    cluster.upgrade(0).await;
    let Upgrade { mut members, load, _data } = cluster;
    load.stop().await;
    for compression in ["auto", "lz4", "none"] {
        let core = &mut members.cores[0];
        core.kill();
        core.set_program(&Version::New.program());
        core.set(SETTING, compression);
        core.restart().await;
        let large = async || core.client().put(put(compression, "large".repeat(2000))).await.ok();
        eventually("a large value is put", LIMIT, large).await;
        core.kill();
        core.set_program(&Version::Released.program());
        core.unset(SETTING);
        core.launch_again();
        members.ready().await;
        members.assert_same_history().await;
    }
    assert_eq!(members.client(0).value("lz4").await, "large".repeat(2000));
}

/// Each member leads once with each number of upgraded members, and changes users meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of a release: make test-upgrade"]
async fn users_and_tokens_outlast_the_upgrade() {
    let cluster = Upgrade::start().await;
    eventually("a user is added", LIMIT, async || cluster.add_root(0).await.ok()).await;
    let Upgrade { mut members, load, _data } = cluster;
    load.stop().await;
    let root = enable_auth(&members.client(0)).await;
    let mut tokens = Vec::new();
    for upgraded in 0..=3 {
        for leader in 0..3 {
            move_leader(&members, leader, &root).await;
            let client = members.client((leader + upgraded) % 3);
            tokens.extend(change_users(&client, &root, &format!("{upgraded}-{leader}")).await);
            for client in members.cores.iter().map(Core::client) {
                for (token, expected) in &tokens {
                    let outcome = client.kv().range(with(token, key("a"))).await;
                    assert_eq!(outcome.err().map(|status| status.code()), *expected);
                }
            }
        }
        if let Some(core) = members.cores.get_mut(upgraded) {
            assert!(core.stop().await.success());
            core.set_program(&Version::New.program());
            core.restart().await;
        }
    }
    stop_without_errors(&mut members).await;
}

/// Adds three users, and logs each in. Returns the tokens, each with the error of a read.
async fn change_users(client: &Client, root: &str, suffix: &str) -> [(String, Option<Code>); 3] {
    let mut auth = AuthClient::new(client.channel());
    let names = ["kept", "demoted", "deleted"].map(|name| format!("{name}-{suffix}"));
    let mut tokens = Vec::new();
    for name in &names {
        let name = name.clone();
        let password = PASSWORD.to_owned();
        let user = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
        auth.user_add(with(root, user)).await.unwrap();
        let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: "root".into() };
        auth.user_grant_role(with(root, grant)).await.unwrap();
        tokens.push(login(client, &name).await);
    }
    let [_, demoted, deleted] = names;
    let revocation = pb::AuthUserRevokeRoleRequest { name: demoted, role: "root".into() };
    auth.user_revoke_role(with(root, revocation)).await.unwrap();
    auth.user_delete(with(root, pb::AuthUserDeleteRequest { name: deleted })).await.unwrap();
    let [kept, demoted, deleted] = tokens.try_into().unwrap();
    [(kept, None), (demoted, Some(Code::PermissionDenied)), (deleted, Some(Code::Unauthenticated))]
}

async fn move_leader(members: &Members, index: usize, root: &str) {
    let maintenance = |index: usize| MaintenanceClient::new(members.client(index).channel());
    eventually("the member leads", LIMIT, async || {
        let status = maintenance(index).status(with(root, pb::StatusRequest {})).await.ok()?;
        let target_id = status.get_ref().header.as_ref()?.member_id;
        if status.get_ref().leader == target_id {
            return Some(());
        }
        // Only the leader accepts the request.
        for other in 0..members.cores.len() {
            let request = with(root, pb::MoveLeaderRequest { target_id });
            maintenance(other).move_leader(request).await.ok();
        }
        None
    })
    .await;
}

/// Returns a token of root, which must exist.
async fn enable_auth(client: &Client) -> String {
    let mut auth = AuthClient::new(client.channel());
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth.user_grant_role(grant).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    login(client, "root").await
}

async fn login(client: &Client, name: &str) -> String {
    let request = pb::AuthenticateRequest { name: name.into(), password: PASSWORD.into() };
    AuthClient::new(client.channel()).authenticate(request).await.unwrap().into_inner().token
}

fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

async fn stop_without_errors(members: &mut Members) {
    for core in &mut members.cores {
        assert!(core.stop().await.success());
        let output = core.output();
        // Members replace data that differs, which would hide that the versions apply an entry
        // differently.
        let errors: Vec<_> = output.lines().filter(|line| line.contains(" ERROR ")).collect();
        assert!(errors.is_empty(), "{errors:#?}");
    }
}

/// A lease expires only while the followers confirm the leader's heartbeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of a release: make test-upgrade"]
async fn a_leader_renews_and_expires_leases_with_followers_of_the_release() {
    let list = list(3);
    let data = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let launch = |(index, version): (usize, Version)| {
        let data = data.path().join(index.to_string());
        launch_by(|given| Core::launch_program(&version.program(), &data, given), &list, index, &[])
    };
    let versions = [Version::New, Version::Released, Version::Released];
    let mut members =
        Members { cores: versions.into_iter().enumerate().map(launch).collect(), list };
    members.ready().await;
    make_leader(&members, 0).await;
    outlives(&members.client(1), sleep(Duration::from_secs(4))).await;
    assert_eq!(members.leader().await, 0);
}

/// A standby expects the responses of its source in the order of the requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of a release: make test-upgrade"]
async fn a_released_standby_gives_each_renewal_its_own_response_while_one_is_blocked() {
    let Some(volume) = Volume::new(2048, "a volume of three members") else { return };
    let source = start_on(&volume, 3).await;
    let url = source.cores[0].url();
    let data = tempfile::tempdir().unwrap();
    let settings = [("METASTORE_FOLLOW", url.as_str()), ("METASTORE_FOLLOW_FORWARD", "true")];
    let mut standby = Core::launch_program(&released_binary(), data.path(), &settings);
    standby.ready().await;
    let client = standby.client();
    let ids = [client.granted(600).await, 404, client.granted(700).await];
    let frozen = volume.freeze();
    let writer = source.client(0);
    let write = tokio::spawn(async move { writer.put(put("k", "")).await });
    sleep(Duration::from_millis(300)).await;
    let (responses, ()) = tokio::join!(client.keep_alive(&ids), async {
        sleep(Duration::from_secs(2)).await;
        drop(frozen);
    });
    write.abort();
    let mut ttls: Vec<_> =
        responses.unwrap().iter().map(|renewed| (renewed.id, renewed.ttl)).collect();
    // The standby lets the last renewal overtake the blocked one too.
    ttls.sort_by_key(|(_id, ttl)| *ttl);
    assert_eq!(ttls, [(404, 0), (ids[0], 600), (ids[2], 700)]);
}
