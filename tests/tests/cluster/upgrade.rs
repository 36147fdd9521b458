//! A rolling upgrade from the last release, while clients write, read and watch
//! (`make test-upgrade`).

use std::path::PathBuf;

use metastore_proto::etcdserverpb as pb;
use metastore_tests::cluster::{LIMIT, Members, launch_by, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary, released_binary};
use metastore_tests::seed::seeded;
use tempfile::TempDir;

use crate::harness::load::{Load, Totals};
use crate::harness::operator::make_leader;

/// Acknowledged writes after each step, before the next one begins.
const WRITES: u64 = 300;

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
        let (list, data) = (list(3), tempfile::Builder::new().prefix("ms-").tempdir().unwrap());
        let launch = |index: usize| {
            let data = data.path().join(index.to_string());
            let program = Version::Released.program();
            launch_by(|given| Core::launch_program(&program, &data, given), &list, index, &[])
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
            let ((lost, _), (_, term)) =
                (self.raft_status(index).await, self.raft_status(leader).await);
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
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of the last release: make test-upgrade"]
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
    for core in &mut members.cores {
        assert!(core.stop().await.success());
        let output = core.output();
        // Members replace data that differs, which would hide that the versions apply an entry
        // differently.
        let errors: Vec<_> = output.lines().filter(|line| line.contains(" ERROR ")).collect();
        assert!(errors.is_empty(), "{errors:#?}");
    }
}
