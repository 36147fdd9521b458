//! The members of one cluster on this machine, each with a port for clients and one for the others.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::client::requests::{key, prefix, put};
use crate::client::{CallResult, Client, numbered, revision};
use crate::eventually::eventually;
use crate::member::{Core, free_port};
use futures_util::future::try_join_all;
use metastore_messages::etcdserverpb as pb;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The longest time until a cluster is well again.
pub const LIMIT: Duration = Duration::from_secs(40);
/// The first file of the log with entries. Compression begins a new file at the first start.
pub const FIRST_SEGMENT: &str = "log/0000000002.log";

/// `name=url` pairs of new members.
pub fn list(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("m{number}=http://127.0.0.1:{}", free_port())).collect()
}

/// Starts the member at `index` of the list. Does not wait until it serves.
pub fn launch(list: &[String], index: usize, more: &[(&str, &str)]) -> Core {
    launch_by(Core::launch, list, index, more)
}

/// The same on a directory that the test keeps.
pub fn launch_on(data: &Path, list: &[String], index: usize, more: &[(&str, &str)]) -> Core {
    launch_by(|variables| Core::launch_on(data, variables), list, index, more)
}

/// The same, in the way of `start`, which gets the variables of the member.
pub fn launch_by(
    start: impl FnOnce(&[(&str, &str)]) -> Core,
    list: &[String],
    index: usize,
    more: &[(&str, &str)],
) -> Core {
    let name = list[index].split('=').next().unwrap();
    let cluster = list.join(",");
    let own = [("METASTORE_NAME", name), ("METASTORE_INITIAL_CLUSTER", &cluster)];
    start(&[&own[..], more].concat())
}

pub struct Members {
    pub list: Vec<String>,
    pub cores: Vec<Core>,
}

impl Members {
    /// A new cluster that takes writes.
    pub async fn start(count: usize, more: &[(&str, &str)]) -> Self {
        let list = list(count);
        let cores = (0..count).map(|index| launch(&list, index, more)).collect();
        let mut members = Self { list, cores };
        members.ready().await;
        members
    }

    /// Waits until every member serves and knows a leader.
    pub async fn ready(&mut self) {
        for core in &mut self.cores {
            core.ready().await;
        }
        self.leader().await;
    }

    /// Where the members reach each other.
    pub fn urls(&self) -> Vec<String> {
        self.list.iter().map(|pair| pair.split('=').nth(1).unwrap().to_owned()).collect()
    }

    pub fn client(&self, index: usize) -> Client {
        self.cores[index].client()
    }

    /// The index of the member that all others follow.
    pub async fn leader(&self) -> usize {
        eventually("there is one leader", LIMIT, async || {
            let mut leaders = Vec::new();
            for (index, core) in self.cores.iter().enumerate() {
                let status = core.client().status(pb::StatusRequest {}).await.ok()?;
                let id = status.header?.member_id;
                leaders.push((index, id, status.leader));
            }
            let leader = leaders[0].2;
            let agree = leader != 0 && leaders.iter().all(|(_, _, other)| *other == leader);
            leaders.iter().find(|(_, id, _)| agree && *id == leader).map(|(index, ..)| *index)
        })
        .await
    }

    /// Waits until all members follow the one at `index`.
    pub async fn until_leads(&self, index: usize, limit: Duration) {
        let leads = async || (self.leader().await == index).then_some(());
        eventually(&format!("m{index} leads"), limit, leads).await;
    }

    /// Waits until every member has started and votes.
    pub async fn all_vote(&self) {
        let client = self.client(0);
        let all_vote = async || (voters(&client).await.ok()? == self.cores.len()).then_some(());
        eventually("every member votes", LIMIT, all_vote).await;
    }

    /// Panics unless all members have the same history.
    pub async fn assert_same_history(&self) {
        let clients: Vec<_> = self.cores.iter().map(Core::client).collect();
        eventually("every member answers", LIMIT, async || compare_hashes(&clients).await).await;
    }

    /// Panics unless every member has keys 0 to `count`.
    pub async fn assert_have(&self, name: &str, count: usize) {
        for index in 0..self.cores.len() {
            let request = pb::RangeRequest { keys_only: true, ..prefix(format!("{name}/")) };
            let found = self.client(index).range(request).await.expect("a range").kvs;
            let lost = (0..count).find(|number| {
                found.get(*number).is_none_or(|kv| kv.key != numbered(name, *number))
            });
            assert_eq!(lost, None, "member {index} has lost this one of {count} keys {name}");
        }
    }
}

/// The number of members that have started and vote.
pub async fn voters(client: &Client) -> CallResult<usize> {
    let listed = client.member_list(pb::MemberListRequest { linearizable: true }).await?;
    Ok(listed.members.iter().filter(|it| !it.is_learner && !it.name.is_empty()).count())
}

/// Panics if the members have different hashes of the history up to the newest revision. `None`: a
/// member does not respond, or a compaction has not reached all of them.
pub async fn compare_hashes(clients: &[Client]) -> Option<()> {
    let revision = revision(&clients[0].range(key("none")).await.ok()?.header);
    let hash = async |client: &Client| {
        // A linearizable read first: then the member has this revision.
        client.range(key("none")).await?;
        client.hash_kv(pb::HashKvRequest { revision }).await
    };
    let responses = try_join_all(clients.iter().map(hash)).await.ok()?;
    let compacted = responses[0].compact_revision;
    responses.iter().all(|it| it.compact_revision == compacted).then_some(())?;
    let hashes: Vec<_> = responses.iter().map(|it| it.hash).collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?} at revision {revision}");
    Some(())
}

/// A client that writes one key after the other, and remembers the longest time that one took.
pub struct Writer {
    is_over: Arc<AtomicBool>,
    task: JoinHandle<(usize, Duration)>,
}

impl Writer {
    pub fn start(client: Client, name: &'static str) -> Self {
        let is_over = Arc::<AtomicBool>::default();
        let stop = Arc::clone(&is_over);
        let task = tokio::spawn(async move {
            let mut written = 0;
            let mut longest = Duration::ZERO;
            while !stop.load(Ordering::Relaxed) {
                let since = Instant::now();
                client.put(put(numbered(name, written), "value")).await.expect("no write fails");
                longest = longest.max(since.elapsed());
                written += 1;
            }
            (written, longest)
        });
        Self { is_over, task }
    }

    /// The number of acknowledged writes, and the longest time of one.
    pub async fn stop(self) -> (usize, Duration) {
        self.is_over.store(true, Ordering::Relaxed);
        self.task.await.expect("the writer")
    }
}
