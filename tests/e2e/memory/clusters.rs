//! Three members in 512 MiB take each input beside a live and a lagging watcher. They then restart,
//! are backed up, and send their data to a client and to a new member.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::event::EventType;
use metastore_tests::bucket::Bucket;
use metastore_tests::client::Client;
use metastore_tests::client::requests::watch_prefix;
use metastore_tests::client::watching::Watching;
use metastore_tests::cluster::{Members, launch_by, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Sidecar;
use pb::maintenance_client::MaintenanceClient;
use tokio::time::{Instant, timeout};

use crate::container::{Container, STEP_TIMEOUT, assert_modest, hash, ready};
use crate::inputs::{Input, newest_revision};

struct Cluster {
    input: Input,
    members: Members,
    containers: Vec<Container>,
    began: Instant,
}

impl Cluster {
    async fn start(input: Input) -> Self {
        let members = Members { list: list(3), cores: Vec::new() };
        let mut cluster = Self { input, members, containers: Vec::new(), began: Instant::now() };
        for _ in 0..3 {
            cluster.launch_next();
        }
        cluster.members.ready().await;
        cluster
    }

    fn launch_next(&mut self) {
        let container = Container::new();
        let Members { list, cores } = &mut self.members;
        let launch = |variables: &[(&str, &str)]| container.launch(variables);
        cores.push(launch_by(launch, list, cores.len(), self.input.variables()));
        self.containers.push(container);
    }

    fn assert_modest(&mut self, step: &str) {
        let seconds = self.began.elapsed().as_secs();
        for (index, core) in self.members.cores.iter_mut().enumerate() {
            assert_modest(core, &format!("{seconds} s, m{index} after {step}"));
        }
    }

    /// The lagging watcher reads nothing until the input is applied.
    async fn perform_watched(&self) {
        let client = self.members.client(0);
        let start_revision = newest_revision(&client).await + 1;
        let create =
            pb::WatchCreateRequest { start_revision, fragment: true, ..watch_prefix("k/") };
        let live = Watching::one(&self.members.client(1), create.clone()).await;
        let with_previous = pb::WatchCreateRequest { prev_kv: true, ..create };
        let lagging = Watching::one(&self.members.client(2), with_previous).await;
        let performing = async {
            self.input.perform(&client).await;
            receive_all(lagging, self.input, start_revision, self.input.is_one_entry()).await;
        };
        tokio::join!(performing, receive_all(live, self.input, start_revision, false));
    }

    /// One member is stopped, and the others are killed.
    async fn restart(&mut self) {
        let cores = &mut self.members.cores;
        assert!(cores[0].stop().await.success());
        for core in &mut cores[1..] {
            core.kill();
        }
        for core in &mut *cores {
            core.launch_again();
        }
        for core in cores {
            ready(core).await;
        }
    }

    async fn back_up(&self, revision: i64) {
        let bucket = Bucket::new();
        let mut sidecars: Vec<Sidecar> = Vec::new();
        for core in &self.members.cores {
            sidecars.push(bucket.sidecar(core, &[]).await);
        }
        bucket.has(revision).await;
    }

    async fn add_member(&mut self) {
        let client = self.members.client(0);
        self.members.list.push(list(4).remove(3));
        let peer_ur_ls = vec![self.members.urls().remove(3)];
        let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
        let add = async || client.member_add(request.clone()).await.ok()?.member;
        let id = eventually("a member is added", STEP_TIMEOUT, add).await.id;
        self.launch_next();
        let new = &mut self.members.cores[3];
        eventually("the new member has caught up", STEP_TIMEOUT, async || {
            assert_eq!(new.process().has_ended(), None, "the new member has ended");
            client.member_promote(pb::MemberPromoteRequest { id }).await.ok()
        })
        .await;
        ready(new).await;
    }
}

/// Reads one event for each key that `input` changes, and checks it.
async fn receive_all(mut watcher: Watching, input: Input, first_revision: i64, has_previous: bool) {
    let kind = if input.deletes() { EventType::Delete } else { EventType::Put };
    let checksum = |key: &[u8]| u64::from(crc32c::crc32c(key));
    let mut events = 0;
    let mut sum = 0;
    let mut revision = first_revision;
    while events < input.changes() {
        // The first event of the leases comes after all their grants.
        let response = timeout(3 * STEP_TIMEOUT, watcher.wait()).await.expect("further events");
        let response = response.expect("the stream works").expect("the stream is open");
        assert!(!response.canceled, "{}", response.cancel_reason);
        for event in response.events {
            assert_eq!((event.r#type(), event.prev_kv.is_some()), (kind, has_previous));
            let kv = event.kv.unwrap();
            assert!(kv.mod_revision >= revision, "event {events} is out of order");
            revision = kv.mod_revision;
            if input.is_one_entry() {
                assert!(kv.key == input.key(events), "event {events} has another key");
                assert_eq!(revision, first_revision);
            }
            sum += checksum(&kv.key);
            events += 1;
        }
    }
    let expected: u64 = (0..input.changes()).map(|number| checksum(&input.key(number))).sum();
    assert_eq!((events, sum), (input.changes(), expected), "the events and their keys");
}

/// Does what `etcdctl snapshot save` does, without a file.
async fn save_snapshot(client: &Client) {
    let mut maintenance = MaintenanceClient::new(client.channel());
    let started = maintenance.snapshot(pb::SnapshotRequest {}).await.expect("a snapshot");
    let mut parts = started.into_inner();
    let mut last_bytes = 0;
    while let Some(part) = parts.message().await.expect("a part of the snapshot") {
        last_bytes = part.blob.len();
    }
    assert_eq!(last_bytes, 32, "a snapshot ends with its SHA-256");
}

async fn fits(input: Input) {
    let mut cluster = Cluster::start(input).await;
    input.prepare(&cluster.members.client(0)).await;
    cluster.assert_modest("the preparation");
    cluster.perform_watched().await;
    let expected = hash(&cluster.members.cores[0]).await;
    cluster.assert_modest("the input");
    cluster.restart().await;
    cluster.assert_modest("a restart");
    cluster.back_up(expected.revision).await;
    cluster.assert_modest("a backup");
    save_snapshot(&cluster.members.client(1)).await;
    cluster.assert_modest("a snapshot");
    cluster.add_member().await;
    for (index, core) in cluster.members.cores.iter().enumerate() {
        assert_eq!(hash(core).await, expected, "m{index}");
    }
    cluster.assert_modest("a new member");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_deletes_many_small_prefixes_fits() {
    fits(Input::small_prefixes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_keeps_large_values_fits() {
    fits(Input::moved_values()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_lease_with_many_scattered_keys_fits() {
    fits(Input::lease_with_many_keys()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_lease_with_long_scattered_keys_fits() {
    fits(Input::lease_with_long_keys()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_leases_fit() {
    fits(Input::many_leases()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_100_kb_that_differ_only_at_their_end_fit() {
    fits(Input::keys_beyond_the_default_limit()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_16_kib_that_are_nearly_equal_in_pairs_fit() {
    fits(Input::longest_keys_in_pairs()).await;
}
