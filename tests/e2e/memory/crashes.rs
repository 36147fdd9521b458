//! An expensive entry is written in parts, but neither a reader nor a kill shows a part of it.

use std::path::Path;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{Action, Failpoint};
use metastore_tests::client::requests::{Operation, key, prefix, txn};
use metastore_tests::client::{Client, revision};
use metastore_tests::eventually::{eventually, pause};
use metastore_tests::member::{Core, copy_directory};
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use pb::response_op::Response;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use crate::container::{Container, Hash, STEP_TIMEOUT, assert_modest, hash, ready};
use crate::inputs::{Input, scale};

const POINT: Failpoint = Failpoint::BetweenDeleteParts;
/// The time that the reader gets between two parts.
const PAUSE: Duration = Duration::from_millis(500);

/// What one read shows of the entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Seen {
    revision: i64,
    keys: i64,
    /// Whether the entry's first, middle and last key have changed.
    has_changed: [bool; 3],
}

/// A stopped member that is ready for the entry, and the states before and after it.
struct Prepared {
    input: Input,
    original: Container,
    before: Hash,
    keys_before: i64,
}

impl Prepared {
    async fn new(input: Input) -> Self {
        let original = Container::new();
        let mut core = original.launch(&[]);
        ready(&mut core).await;
        input.prepare(&core.client()).await;
        let before = hash(&core).await;
        let keys_before = metastore_tests::data::count(&core.client(), "k/").await;
        assert!(core.stop().await.success());
        Self { input, original, before, keys_before }
    }

    async fn start_copy(&self, container: &Container) -> Core {
        copy_directory(&self.original.data(), &container.data());
        let mut core = container.launch(&[]);
        ready(&mut core).await;
        core
    }

    /// Reads without waiting for the entry. Panics if the response shows a part of it.
    async fn read_once(&self, client: &Client) -> Option<Seen> {
        let last = self.input.changes() - 1;
        let local = |request| pb::RangeRequest { serializable: true, keys_only: true, ..request };
        let count = pb::RangeRequest { count_only: true, ..prefix("k/") };
        let [first, middle, last] = [0, last / 2, last].map(|number| key(self.input.key(number)));
        let reads = [count, first, middle, last].map(|request| local(request).op());
        let response = client.txn(txn(reads)).await.ok()?;
        let range = |index: usize| match &response.responses[index].response {
            Some(Response::ResponseRange(range)) => range,
            other => panic!("{other:?}"),
        };
        let is_new =
            |kv: &metastore_messages::mvccpb::KeyValue| kv.mod_revision > self.before.revision;
        let seen = Seen {
            revision: revision(&response.header),
            keys: range(0).count,
            has_changed: [1, 2, 3].map(|index| range(index).kvs.first().is_none_or(is_new)),
        };
        assert!(seen == self.expected(false) || seen == self.expected(true), "{seen:?}");
        Some(seen)
    }

    fn expected(&self, is_applied: bool) -> Seen {
        let deleted = if is_applied && self.input.deletes() { self.input.changes() } else { 0 };
        Seen {
            revision: self.before.revision + i64::from(is_applied),
            keys: self.keys_before - deleted as i64,
            has_changed: [is_applied; 3],
        }
    }

    /// Runs `work` while a client reads again and again, also while core is down or starts.
    async fn beside_a_reader<T>(&self, client: Client, work: impl Future<Output = T>) -> T {
        let reading = async {
            loop {
                self.read_once(&client).await;
                pause().await;
            }
        };
        tokio::select! { result = work => result, never = reading => never }
    }

    /// Applies the entry without a kill. Returns the state after it, and the time that it takes.
    async fn apply_whole(&self) -> (Hash, Duration) {
        let container = Container::new();
        let mut core = self.start_copy(&container).await;
        POINT.arm(&container.failpoints(), Action::Pause(PAUSE)).unwrap();
        let began = Instant::now();
        self.beside_a_reader(core.client(), self.input.perform(&core.client())).await;
        let duration = began.elapsed().saturating_sub(PAUSE);
        assert_eq!(self.read_once(&core.client()).await, Some(self.expected(true)));
        assert_modest(&mut core, "the entry");
        (hash(&core).await, duration)
    }

    /// Kills core between two parts, and again when it repeats the entry at its start.
    async fn crash_between_parts(&self) -> Hash {
        let container = Container::new();
        let mut core = self.start_copy(&container).await;
        let client = core.client();
        let crashes = async {
            POINT.arm(&container.failpoints(), Action::Crash).unwrap();
            let is_acknowledged = self.input.send_entry(&client).await.is_ok();
            if is_acknowledged {
                assert!(scale() < 1.0, "the entry was written in one part");
                return;
            }
            crashed(&mut core, &container.failpoints()).await;
            POINT.arm(&container.failpoints(), Action::Crash).unwrap();
            core.launch_again();
            crashed(&mut core, &container.failpoints()).await;
            core.launch_again();
            ready(&mut core).await;
        };
        self.beside_a_reader(client.clone(), crashes).await;
        self.final_state(&mut core).await
    }

    /// Kills core this long after the entry is sent. Also returns whether it was acknowledged.
    async fn kill_after(&self, delay: Duration) -> (Hash, bool) {
        let container = Container::new();
        let mut core = self.start_copy(&container).await;
        let client = core.client();
        let kill = async {
            let killing = async {
                sleep(delay).await;
                core.kill();
            };
            let (result, ()) = tokio::join!(self.input.send_entry(&client), killing);
            core.launch_again();
            ready(&mut core).await;
            result.is_ok()
        };
        let is_acknowledged = self.beside_a_reader(client.clone(), kill).await;
        (self.final_state(&mut core).await, is_acknowledged)
    }

    async fn final_state(&self, core: &mut Core) -> Hash {
        let state = hash(core).await;
        self.read_once(&core.client()).await.expect("a read");
        assert_modest(core, "a start after a kill");
        state
    }
}

async fn crashed(core: &mut Core, failpoints: &Path) {
    eventually("core crashes", STEP_TIMEOUT, async || core.process().has_ended()).await;
    assert!(POINT.take_reached(failpoints), "core has ended for another reason");
}

async fn is_atomic(input: Input) {
    let mut random = seeded();
    let prepared = Prepared::new(input).await;
    let (after, duration) = prepared.apply_whole().await;
    assert_eq!(prepared.crash_between_parts().await, after, "the entry was committed");
    for _ in 0..rounds(2) {
        // The flush after the entry is included.
        let delay = duration.mul_f64(random.random_range(0.0..1.25));
        let (state, is_acknowledged) = prepared.kill_after(delay).await;
        let is_legal = state == after || (state == prepared.before && !is_acknowledged);
        assert!(is_legal, "{state:?} after a kill at {delay:?}, instead of {after:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_of_many_small_prefixes_is_applied_whole_or_not_at_all() {
    is_atomic(Input::small_prefixes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_keeps_large_values_is_applied_whole_or_not_at_all() {
    is_atomic(Input::moved_values()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_lease_with_scattered_keys_is_applied_whole_or_not_at_all() {
    is_atomic(Input::lease_with_long_keys()).await;
}
