//! Copies of data directories that reach the original cluster, whatever their settings are.

use std::path::PathBuf;
use std::time::Duration;

use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, launch_on, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, copy_directory};
use metastore_tests::operator::{listed, logged, make_leader};
use tempfile::TempDir;
use tokio::time::timeout;

const ADVERTISED: &str = "METASTORE_INITIAL_ADVERTISE_PEER_URLS";
const UNKNOWN_URL: &str = "does not know the caller's peer URL";

/// A cluster, and copies of its directories from before the write of `acknowledged`.
struct Cloned {
    members: Members,
    copies: TempDir,
    /// As `members.list`, with new URLs.
    list: Vec<String>,
}

impl Cloned {
    async fn new() -> Self {
        let mut members = Members::start(3, &[]).await;
        let copies = tempfile::tempdir().unwrap();
        members.cores.iter_mut().for_each(Core::kill);
        for (index, core) in members.cores.iter_mut().enumerate() {
            copy_directory(core.data(), &copies.path().join(index.to_string()));
            core.launch_again();
        }
        members.ready().await;
        Self { members, copies, list: list(3) }
    }

    fn data(&self, index: usize) -> PathBuf {
        self.copies.path().join(index.to_string())
    }

    fn url(&self, index: usize) -> &str {
        self.list[index].split_once('=').unwrap().1
    }

    /// The list with the new URLs of the members `new`.
    fn mixed(&self, new: &[usize]) -> Vec<String> {
        let entry =
            |at| if new.contains(&at) { &self.list } else { &self.members.list }[at].clone();
        (0..3).map(entry).collect()
    }

    /// Stops the member, and replaces its copy by one that lacks nothing.
    fn stop_and_copy(&mut self, index: usize) {
        self.members.cores[index].kill();
        std::fs::remove_dir_all(self.data(index)).unwrap();
        copy_directory(self.members.cores[index].data(), &self.data(index));
    }

    async fn acknowledge(core: &Core) {
        let write = async || core.client().put(put("acknowledged", "1")).await.ok();
        eventually("two members take a put", LIMIT, write).await;
    }

    /// Only the members 0 and 1 have the write, and only member 2 runs.
    async fn leave_the_one_without_the_write(&mut self) {
        self.members.cores[2].kill();
        Self::acknowledge(&self.members.cores[0]).await;
        self.members.cores[..2].iter_mut().for_each(Core::kill);
        self.members.cores[2].launch_again();
    }

    async fn assert_originals_have_the_write(&mut self) {
        self.members.cores[..2].iter_mut().for_each(Core::launch_again);
        self.members.ready().await;
        for core in &self.members.cores {
            assert_eq!(core.client().value("acknowledged").await, "1");
            assert_eq!(core.client().get("of the copy").await, None);
        }
    }
}

async fn assert_has_no_quorum(core: &Core) {
    logged(core, "ready to serve client requests").await;
    let write = timeout(Duration::from_secs(3), core.client().put(put("of the copy", ""))).await;
    assert!(!matches!(write, Ok(Ok(_))), "an outdated directory has completed a quorum");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_with_its_own_url_completes_no_quorum() {
    let mut cloned = Cloned::new().await;
    cloned.leave_the_one_without_the_write().await;
    let url = cloned.url(1);
    let both = format!("{},{url}", cloned.members.urls()[1]);
    for (list, advertised) in [(&[][..], url), (&[1], url), (&[], &both)] {
        let settings = [(ADVERTISED, advertised), ("METASTORE_LISTEN_PEER_URLS", url)];
        let copy = launch_on(&cloned.data(1), &cloned.mixed(list), 1, &settings);
        assert_has_no_quorum(&copy).await;
        assert!(advertised == both || copy.output().contains(UNKNOWN_URL), "{}", copy.output());
    }
    cloned.assert_originals_have_the_write().await;
}

/// The copies have a leader, which would overwrite the log of the member that it reaches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_with_a_quorum_do_not_lead_an_original() {
    let mut cloned = Cloned::new().await;
    cloned.leave_the_one_without_the_write().await;
    let copies = [0, 1].map(|at| launch_on(&cloned.data(at), &cloned.mixed(&[0, 1]), at, &[]));
    let write = async || copies[0].client().put(put("of the copy", "")).await.ok();
    eventually("the copies are a cluster", LIMIT, write).await;
    for copy in &copies {
        logged(copy, UNKNOWN_URL).await;
    }
    drop(copies);
    cloned.assert_originals_have_the_write().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_copy_does_not_take_the_place_of_its_stopped_original() {
    let mut cloned = Cloned::new().await;
    make_leader(&cloned.members, 2).await;
    // The leader needs member 1 for this write.
    cloned.members.cores[0].kill();
    Cloned::acknowledge(&cloned.members.cores[1]).await;
    cloned.members.cores[0].restart().await;
    cloned.members.cores[1].kill();
    let _copy = launch_on(&cloned.data(1), &cloned.mixed(&[1]), 1, &[]);
    logged(&cloned.members.cores[2], "so it is an outdated copy").await;
    cloned.members.cores[0].kill();
    cloned.members.cores[1].launch_again();
    Cloned::acknowledge(&cloned.members.cores[1]).await;
}

/// It would vote in both clusters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_lists_another_copy_is_not_admitted() {
    let mut cloned = Cloned::new().await;
    make_leader(&cloned.members, 2).await;
    cloned.stop_and_copy(1);
    let _copy = launch_on(&cloned.data(1), &cloned.mixed(&[0, 1]), 1, &[]);
    logged(&cloned.members.cores[2], "which may lead to a copy").await;
    let members = listed(&cloned.members.cores[2]).await;
    assert!(members.iter().all(|it| cloned.members.urls().contains(&it.peer_ur_ls[0])));
}

/// The settings of the other members still contain the original's URL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_original_completes_no_quorum_after_its_copy_has_taken_its_place() {
    let mut cloned = Cloned::new().await;
    cloned.stop_and_copy(1);
    let mut copy = launch_on(&cloned.data(1), &cloned.mixed(&[1]), 1, &[]);
    Cloned::acknowledge(&copy).await;
    let has_moved = async || {
        let members = listed(&cloned.members.cores[2]).await;
        members.iter().any(|it| it.peer_ur_ls == [cloned.url(1)]).then_some(())
    };
    eventually("member 2 lists the copy", LIMIT, has_moved).await;
    cloned.members.cores[2].kill();
    let write = async || copy.client().put(put("with the copy", "1")).await.ok();
    eventually("member 0 and the copy take a put", LIMIT, write).await;
    copy.kill();
    cloned.members.cores[0].kill();

    cloned.members.cores[1..].iter_mut().for_each(Core::launch_again);
    logged(&cloned.members.cores[2], "has missed a change of its member's peer URLs").await;
    assert_has_no_quorum(&cloned.members.cores[1]).await;
    cloned.members.cores[0].launch_again();
    cloned.members.ready().await;
    assert_eq!(cloned.members.client(1).value("with the copy").await, "1");
}
