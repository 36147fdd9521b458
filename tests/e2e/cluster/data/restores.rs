//! All volumes go back to copies of different moments. The history of the majority wins.

use metastore_tests::client::numbered;
use metastore_tests::client::requests::key;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, copy_directory};
use metastore_tests::operator::{logged, lose_volume, make_leader};

/// Two members are copied before `owner=old` is written, and the third one after that. `terms`
/// leaders come in between. Returns the members with their copies in place, none of them running.
async fn restored(terms: usize, old_writes: usize) -> Members {
    let mut members = Members::start(3, &[]).await;
    make_leader(&members, 0).await;
    members.client(0).set("owner", "first").await;
    let copies = tempfile::tempdir().unwrap();
    let copy_of = |index: usize| copies.path().join(index.to_string());
    let copy = async |members: &Members, index: usize| {
        members.client(index).revision().await;
        members.cores[index].pause();
        copy_directory(members.cores[index].data(), &copy_of(index));
        members.cores[index].resume();
    };
    copy(&members, 0).await;
    copy(&members, 1).await;
    for term in 1..=terms {
        make_leader(&members, term % 2).await;
    }
    members.client(0).set("owner", "old").await;
    for number in 0..old_writes {
        members.client(0).set(numbered("old", number), "1").await;
    }
    copy(&members, 2).await;
    for (index, core) in members.cores.iter_mut().enumerate() {
        lose_volume(core);
        copy_directory(&copy_of(index), core.data());
    }
    members
}

/// The first two members start and write, and then the third one starts.
async fn assert_majority_wins(mut members: Members) {
    members.cores[..2].iter_mut().for_each(Core::launch_again);
    members.cores[0].ready().await;
    members.client(0).set("owner", "new").await;
    members.cores[2].launch_again();
    let late = members.client(2);
    let read =
        eventually("the third member serves", LIMIT, async || late.range(key("owner")).await.ok())
            .await;
    assert_eq!(read.kvs[0].value, "new");
    logged(&members.cores[2], "another member has a different history").await;
    assert_eq!(members.client(0).value("owner").await, "new");
    late.set("by the third member", "1").await;
    members.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_with_more_entries_of_the_same_leader_is_replaced() {
    assert_majority_wins(restored(0, 20).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_whose_term_is_used_again_is_replaced() {
    assert_majority_wins(restored(1, 0).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_with_a_later_term_does_not_win_the_election() {
    assert_majority_wins(restored(4, 20).await).await;
}
