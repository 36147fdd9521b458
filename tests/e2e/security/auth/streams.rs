//! What runs ends with its right: watches and keep-alives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use metastore_messages::authpb::permission::Type::{Read, Readwrite};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{watch, watch_prefix};
use metastore_tests::client::revision;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use tokio::task::{JoinHandle, JoinSet};
use tonic::Code;

use crate::harness::caller::{Caller, Watches};
use crate::harness::cluster::Cluster;
use crate::harness::refusals::{DENIED, INVALID_TOKEN, NO_NAME, Refusal, cancel_reason, refused};
use crate::harness::server::{Server, Settings};
use crate::harness::users::{grant, named, new_password, on_prefix, revocation, user_role};

const KEYS: usize = 100;
const STREAMS: usize = 10;

/// Reads until `count` watches are cancelled for this reason, and the stream has ended for it.
/// Returns the revisions of the events.
async fn until_cancelled(mut watches: Watches, count: usize, why: Refusal) -> Vec<i64> {
    let mut revisions = Vec::new();
    for _ in 0..count {
        loop {
            let response = watches.next().await.expect("an event or a cancellation");
            revisions.extend(revisions_of(&response));
            if response.canceled {
                assert_eq!(response.cancel_reason, cancel_reason(why));
                break;
            }
        }
    }
    refused(watches.next().await, why);
    revisions
}

fn revisions_of(response: &pb::WatchResponse) -> impl Iterator<Item = i64> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision)
}

/// Begins 1,000 puts a second, with at most 200 under way.
struct Writer {
    written: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Writer {
    fn start(caller: Caller) -> Self {
        let written = Arc::<AtomicUsize>::default();
        let is_over = Arc::<AtomicBool>::default();
        let count = Arc::clone(&written);
        let stop = Arc::clone(&is_over);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(1));
            let mut puts = JoinSet::new();
            for number in (0..KEYS).cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
                ticks.tick().await;
                let caller = caller.clone();
                let count = Arc::clone(&count);
                puts.spawn(async move {
                    caller.set(&format!("app/{number}"), "1").await.expect("no put fails");
                    count.fetch_add(1, Ordering::Relaxed);
                });
                if puts.len() == 200 {
                    puts.join_next().await.unwrap().unwrap();
                }
            }
            puts.join_all().await;
        });
        Self { written, is_over, task }
    }

    async fn write(&self, more: usize) {
        let written = || self.written.load(Ordering::Relaxed);
        let goal = written() + more;
        eventually("puts go on", LIMIT, async || (written() >= goal).then_some(())).await;
    }

    async fn stop(self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
    }
}

/// A watch whose client reads nothing, until the server has noticed.
async fn lagging(server: &Server, root: &Caller, watcher: &Caller) -> Watches {
    let watches = watcher.watch(watch_prefix("app/")).await.unwrap();
    eventually("the watcher lags", LIMIT, async || {
        root.set("app/large", vec![7; 1 << 20]).await.unwrap();
        server.metric("etcd_debugging_mvcc_slow_watcher_total").await.filter(|count| *count > 0.0)
    })
    .await;
    watches
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_is_revoked_under_100_watches_and_1000_puts_a_second() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    for user in ["alice", "bob"] {
        root.add_user(user, &[on_prefix(Read, "app/")]).await;
    }
    let lagging = lagging(&server, &root, &server.caller().login("alice").await).await;
    let alice = server.caller().login("alice").await;
    let mut of_alice = JoinSet::new();
    for first in (0..KEYS).step_by(KEYS / STREAMS) {
        let mut watches = alice.watch(watch(format!("app/{first}"))).await.unwrap();
        for number in first + 1..first + KEYS / STREAMS {
            watches.add(watch(format!("app/{number}"))).await.unwrap();
        }
        of_alice.spawn(until_cancelled(watches, KEYS / STREAMS, DENIED));
    }
    let mut of_bob = server.caller().login("bob").await.watch(watch_prefix("app/")).await.unwrap();
    let first = root.set("app/first", "1").await.unwrap();

    let writer = Writer::start(root.clone());
    writer.write(1000).await;
    let response: pb::AuthUserRevokeRoleResponse =
        root.call("UserRevokeRole", user_role("alice", "alice")).await.unwrap();
    let revoked_at = revision(&response.header);
    writer.write(1000).await;
    writer.stop().await;
    let last = root.set("app/last", "1").await.unwrap();

    of_alice.spawn(until_cancelled(lagging, 1, DENIED));
    for revisions in of_alice.join_all().await {
        let newest = revisions.into_iter().max().expect("events before the revocation");
        assert!(newest <= revoked_at, "an event of {newest}; revoked at {revoked_at}");
    }
    let mut seen = Vec::new();
    while seen.last() != Some(&last) {
        seen.extend(revisions_of(&of_bob.next().await.unwrap()));
    }
    assert!(seen.into_iter().eq(first..=last), "bob has each event once, and in order");
}

#[tokio::test]
async fn a_watch_at_a_follower_ends_before_the_next_write() {
    let cluster = Cluster::start(&Settings::default()).await;
    let root = cluster.servers[cluster.leader().await].caller().enable_auth().await;
    root.tenant("alice").await;
    let alice = cluster.servers[cluster.follower().await].caller().login("alice").await;
    let mut watches = alice.watch(watch_prefix("alice/")).await.unwrap();
    root.set("alice/before", "1").await.unwrap();
    assert_eq!(watches.event().await, "alice/before");
    root.ask("RoleDelete", named("alice")).await.unwrap();
    root.set("alice/after", "1").await.unwrap();
    assert_eq!(until_cancelled(watches, 1, DENIED).await, [0; 0]);
}

#[tokio::test]
async fn only_the_watch_that_has_lost_its_right_is_cancelled() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    root.add_user("alice", &[on_prefix(Read, "kept/"), on_prefix(Read, "lost/")]).await;
    let mut watches = root.login("alice").await.watch(watch_prefix("kept/")).await.unwrap();
    let lost = watches.add(watch_prefix("lost/")).await.unwrap();
    root.ask("RoleGrantPermission", grant("alice", on_prefix(Readwrite, "kept/"))).await.unwrap();
    root.ask("RoleRevokePermission", revocation("alice", on_prefix(Read, "lost/"))).await.unwrap();
    let cancelled = watches.next().await.unwrap();
    assert_eq!((cancelled.canceled, cancelled.watch_id), (true, lost));
    assert_eq!(cancelled.cancel_reason, cancel_reason(DENIED));
    root.set("lost/a", "1").await.unwrap();
    root.set("kept/a", "1").await.unwrap();
    assert_eq!(watches.event().await, "kept/a");
}

/// Go's client would close the channel of a cancelled watch without an error.
#[tokio::test]
async fn the_client_of_go_is_made_to_create_its_watches_again() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await.with("client-api-version", "3.7");
    let mut watches = alice.watch(watch("alice/a")).await.unwrap();
    root.ask("UserRevokeRole", user_role("alice", "alice")).await.unwrap();
    assert_eq!(watches.next().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(alice.watch(watch("alice/a")).await.unwrap_err(), cancel_reason(DENIED));
}

/// After `change`, a watch and a keep-alive stream of `user` end for this reason.
async fn assert_streams_end(user: &Caller, change: impl AsyncFnOnce() -> Caller, why: Refusal) {
    let id = user.lease_with("alice/leased", 600).await;
    let mut renewals = user.keep_alive(id).await.unwrap();
    let watches = user.watch(watch("alice/watched")).await.unwrap();
    let root = change().await;
    root.set("alice/watched", "1").await.unwrap();
    assert_eq!(until_cancelled(watches, 1, why).await, [0; 0]);
    refused(renewals.renew(id).await, why);
}

#[tokio::test]
async fn streams_end_with_the_role_of_their_user() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let revoke = async || {
        root.ask("UserRevokeRole", user_role("alice", "alice")).await.unwrap();
        root.clone()
    };
    assert_streams_end(&root.tenant("alice").await, revoke, DENIED).await;
}

#[tokio::test]
async fn streams_end_with_their_user() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let delete = async || {
        root.ask("UserDelete", named("alice")).await.unwrap();
        root.clone()
    };
    assert_streams_end(&root.tenant("alice").await, delete, INVALID_TOKEN).await;
}

#[tokio::test]
async fn streams_end_with_the_password_of_their_user() {
    let (_server, root) = Server::with_auth(&Settings::default()).await;
    let change = async || {
        root.ask("UserChangePassword", new_password("alice", "new")).await.unwrap();
        root.clone()
    };
    assert_streams_end(&root.tenant("alice").await, change, INVALID_TOKEN).await;
}

#[tokio::test]
async fn streams_without_a_user_end_when_auth_is_enabled() {
    let server = Server::start(&Settings::default()).await;
    let anyone = server.caller();
    assert_streams_end(&anyone, async || anyone.enable_auth().await, NO_NAME).await;
}

#[tokio::test]
async fn streams_go_on_when_auth_is_disabled() {
    let (server, root) = Server::with_auth(&Settings::default()).await;
    let alice = root.tenant("alice").await;
    let id = alice.lease_with("alice/leased", 600).await;
    let mut renewals = alice.keep_alive(id).await.unwrap();
    let mut watches = alice.watch(watch("alice/a")).await.unwrap();
    root.ask("AuthDisable", ()).await.unwrap();
    server.caller().set("alice/a", "1").await.unwrap();
    assert_eq!(watches.event().await, "alice/a");
    assert_eq!(renewals.renew(id).await.unwrap(), 600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_that_is_under_way_is_applied_after_the_revocation() {
    let cluster = Cluster::start(&Settings::default()).await;
    let root = cluster.servers[cluster.leader().await].caller().enable_auth().await;
    root.tenant("alice").await;
    // A follower still has the old permissions when the leader has applied the revocation.
    let alice = cluster.servers[cluster.follower().await].caller().login("alice").await;
    for _round in 0..5 {
        let start = alice.set("alice/a", "1").await.unwrap();
        let mut writers = JoinSet::new();
        for alice in vec![alice.clone(); 50] {
            writers.spawn(async move {
                while alice.set("alice/a", "1").await.is_ok() {}
                refused(alice.set("alice/a", "1").await, DENIED);
            });
        }
        let is_busy = async || root.set("b", "1").await.ok().filter(|it| *it > start + 200);
        eventually("alice writes", LIMIT, is_busy).await;
        let response: pb::AuthUserRevokeRoleResponse =
            root.call("UserRevokeRole", user_role("alice", "alice")).await.unwrap();
        writers.join_all().await;
        assert_eq!(root.set("b", "1").await.unwrap(), revision(&response.header) + 1);
        root.ask("UserGrantRole", user_role("alice", "alice")).await.unwrap();
        eventually("the follower has the grant", LIMIT, async || alice.get("alice/a").await.ok())
            .await;
    }
}
