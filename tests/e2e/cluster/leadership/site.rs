//! Members whose network, disks and settings a test changes while they run.

use std::time::Duration;

use metastore_messages::failpoints::{self, Limit};
use metastore_tests::cluster::{Members, launch};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::id_of;
use metastore_tests::relay::{Network, Relays};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::harness::preload::Preload;
use crate::harness::world::World;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
/// A minute of the waits and the backoff in a site that [`Site::start_fast`] has started.
pub(super) const FAST_MINUTE: Duration = Duration::from_secs(2);
/// A round trip of 60 ms.
pub(super) const FAR: Network = Network {
    incoming: Some(Duration::from_millis(30)),
    outgoing: Some(Duration::from_millis(30)),
    ..Network::WHOLE
};

pub(super) struct Site {
    pub members: Members,
    pub relays: Relays,
    pub disks: Vec<Preload>,
    files: TempDir,
}

impl Site {
    pub(super) async fn start(count: usize) -> Self {
        Self::start_with_minute(count, MINUTE).await
    }

    pub(super) async fn start_fast(count: usize) -> Self {
        Self::start_with_minute(count, FAST_MINUTE).await
    }

    async fn start_with_minute(count: usize, minute: Duration) -> Self {
        let files = tempfile::tempdir().unwrap();
        Limit::LeadershipMinuteMs.shrink(files.path(), minute.as_millis() as usize).unwrap();
        let directory = files.path().display().to_string();
        let file = format!("{directory}/settings");
        std::fs::write(&file, "").unwrap();
        let variables =
            [(failpoints::DIRECTORY, directory.as_str()), ("METASTORE_ENV_FILE", file.as_str())];
        let disks: Vec<_> = (0..count).map(|_| Preload::new()).collect();
        let start = |list: &[String], index: usize, more: &[(&str, &str)]| {
            launch(list, index, &disks[index].with(more))
        };
        let World { members, relays } = World::start_by(count, &variables, start).await;
        members.all_vote().await;
        Self { members, relays, disks, files }
    }

    /// Replaces the settings file, and tells every member to reload it.
    pub(super) fn write_settings(&mut self, lines: &str) {
        std::fs::write(self.files.path().join("settings"), lines).unwrap();
        self.members.cores.iter_mut().for_each(|core| core.process().signal(Signal::HUP));
    }

    /// The same, and waits until every member has applied the new settings.
    pub(super) async fn configure(&mut self, lines: &str) {
        let reloads = |core: &Core| core.output().matches("settings were reloaded").count();
        let before: Vec<_> = self.members.cores.iter().map(reloads).collect();
        self.write_settings(lines);
        for (core, before) in self.members.cores.iter().zip(before) {
            eventually("a reload", MINUTE, async || (reloads(core) > before).then_some(())).await;
        }
    }

    pub(super) async fn assert_stays(&self, index: usize, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            assert_eq!(self.members.leader().await, index);
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until a member other than `absent` leads.
    pub(super) async fn successor_of(&self, absent: usize) -> usize {
        let others = || (0..self.members.cores.len()).filter(|index| *index != absent);
        eventually("another member leads", MINUTE, async || {
            for index in others() {
                let leader = self.members.client(index).status(<_>::default()).await.ok()?.leader;
                if leader == id_of(&self.members.cores[index]).await {
                    return Some(index);
                }
            }
            None
        })
        .await
    }

    /// Stops the leader in an orderly way, and returns its successor.
    pub(super) async fn stop_leader(&mut self, leader: usize) -> usize {
        assert!(self.members.cores[leader].stop().await.success());
        let output = self.members.cores[leader].output();
        assert!(!output.contains("the leadership transfer failed"), "{output}");
        self.successor_of(leader).await
    }

    /// The voluntary transfers that a member has begun for this reason.
    pub(super) async fn transfers(&self, index: usize, reason: &str) -> u64 {
        let name = format!("metastore_voluntary_leader_transfers_total{{reason=\"{reason}\"}}");
        self.members.cores[index].metric(&name).await.unwrap()
    }
}
