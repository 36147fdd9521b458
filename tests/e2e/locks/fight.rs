//! Callers of the services and users of Go's package `concurrency` fight for one lock on three
//! members, while leases end and raft leaders are killed. `METASTORE_TESTS_ROUNDS` is the number of
//! leaders that are killed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::Event;
use metastore_tests::checkout;
use metastore_tests::client::requests::{Operation, branches, compare, key, put};
use metastore_tests::client::requests::{watch_create, watch_prefix};
use metastore_tests::client::{CallResult, Client, revision};
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::{eventually, pause};
use metastore_tests::member::Process;
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use metastore_tests::skip::skip;
use parking_lot::Mutex;
use pb::compare::{CompareResult, TargetUnion};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;

use crate::calls::{campaign, lock, unlock};
use crate::history::{FENCED, Grant, NAME, violations};

const CALLERS: i64 = 6;
const ROUNDS: usize = 2;
/// Turns that the callers of each kind get between two kills, at least.
const TURNS: usize = 20;
/// Seconds of a lease. No caller renews one, so that a key that is left behind soon goes.
const TTL: i64 = 3;
/// What the Go program prints after each of its fenced writes.
const GO_TURN: &str = "held\n";

type Grants = Arc<Mutex<Vec<Grant>>>;

/// Calls the services. It grants the same lease id again and again, as some programs do.
struct Caller {
    members: Vec<Client>,
    lease: i64,
    grants: Grants,
}

impl Caller {
    async fn run(self, mut rng: StdRng) {
        loop {
            let [one, other] = [(); 2].map(|()| &self.members[rng.random_range(0..3)]);
            let is_lock = rng.random();
            let soon = Duration::from_millis(rng.random_range(0..60));
            let outcome = match rng.random_range(0..10) {
                // The lease ends while its call waits or holds, and enters the queue again.
                0..=2 => {
                    let again = async {
                        sleep(soon).await;
                        other.revoke(pb::LeaseRevokeRequest { id: self.lease }).await?;
                        self.turn(other, is_lock).await
                    };
                    tokio::join!(self.turn(one, is_lock), again).1
                }
                // The caller gives up, and asks again at once, perhaps at another member.
                3..=4 => match timeout(soon, self.turn(one, is_lock)).await {
                    Ok(outcome) => outcome,
                    Err(_elapsed) => self.turn(other, is_lock).await,
                },
                _ => self.turn(one, is_lock).await,
            };
            if outcome.is_err() {
                pause().await;
            }
        }
    }

    /// Takes the lock, makes a fenced write, and unlocks.
    async fn turn(&self, client: &Client, is_lock: bool) -> CallResult<()> {
        // It may exist still.
        client.grant(pb::LeaseGrantRequest { ttl: TTL, id: self.lease }).await.ok();
        let (held, create) = if is_lock {
            let held = lock(client, NAME, self.lease).await?;
            let revision = revision(&held.header);
            self.grants.lock().push(Grant::Lock { key: held.key.clone(), revision });
            let then = client.range(pb::RangeRequest { revision, ..key(&held.key) }).await?;
            (held.key, then.kvs.first().map_or(-1, |kv| kv.create_revision))
        } else {
            let leader = campaign(client, NAME, self.lease, "v").await?.leader.unwrap();
            let key = leader.key;
            let create = leader.rev;
            self.grants.lock().push(Grant::Campaign { key: key.clone(), create });
            (key, create)
        };
        client.txn(fenced(&held, create)).await?;
        unlock(client, held).await.map(drop)
    }
}

fn fenced(held: &Bytes, create: i64) -> pb::TxnRequest {
    let holds = compare(held, CompareResult::Equal, TargetUnion::CreateRevision(create));
    branches([holds], [put(FENCED, held).op()], [])
}

/// Builds `tests/clients/go`. `None` if there is no Go.
fn build_go_client(directory: &Path) -> Option<PathBuf> {
    let program = directory.join("check");
    let mut go = Command::new("go");
    go.args(["build", "-mod=readonly", "-trimpath", "-o"]).arg(&program).env("CGO_ENABLED", "0");
    let built = go.current_dir(checkout::path("tests/clients/go")).output().ok()?;
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    Some(program)
}

/// All events of the lock so far.
async fn history(client: &Client) -> Vec<Event> {
    let end = format!("{NAME}.end");
    eventually("the end is written", LIMIT, async || client.put(put(&end, "")).await.ok()).await;
    let create = watch_create(pb::WatchCreateRequest { start_revision: 1, ..watch_prefix(NAME) });
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let watching = pb::watch_client::WatchClient::new(client.channel()).watch(requests).await;
    let mut responses = watching.unwrap().into_inner();
    let mut events = Vec::new();
    loop {
        for event in timeout(LIMIT, responses.message()).await.unwrap().unwrap().unwrap().events {
            if event.kv.as_ref().unwrap().key == end {
                return events;
            }
            events.push(event);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_never_has_two_holders_while_leases_end_and_leaders_die() {
    let directory = tempfile::tempdir().unwrap();
    let Some(program) = build_go_client(directory.path()) else { return skip("needs Go") };
    let mut rng = seeded();
    let mut members = Members::start(3, &[]).await;
    let urls: Vec<_> = members.cores.iter().map(|core| core.url()).collect();
    let arguments = ["contend", "--endpoints", &urls.join(","), "--name", NAME, "--fenced", FENCED];
    let mut go = Process::start_with(&program, &arguments, &directory.path().join("output"), &[]);
    let grants = Grants::default();
    let mut callers = JoinSet::new();
    for lease in 1..=CALLERS {
        let members = (0..3).map(|index| members.client(index)).collect();
        let caller = Caller { members, lease, grants: Arc::clone(&grants) };
        callers.spawn(caller.run(StdRng::from_rng(&mut rng)));
    }
    let turns = |go: &Process| [grants.lock().len(), go.output().matches(GO_TURN).count()];
    for round in 0..=rounds(ROUNDS) {
        if round > 0 {
            let leader = members.leader().await;
            members.cores[leader].kill();
            sleep(Duration::from_millis(rng.random_range(0..2000))).await;
            members.cores[leader].launch_again();
            members.ready().await;
        }
        let before = turns(&go);
        eventually("callers of both kinds get the lock", 3 * LIMIT, async || {
            turns(&go).iter().zip(before).all(|(now, before)| *now >= before + TURNS).then_some(())
        })
        .await;
    }
    assert!(callers.try_join_next().is_none(), "a caller has panicked");
    callers.shutdown().await;
    go.kill();
    let events = history(&members.client(0)).await;
    let turns = turns(&go);
    eprintln!("{} events; turns at the services and in Go: {turns:?}", events.len());
    assert_eq!(violations(&events, &grants.lock()), [""; 0]);
}
