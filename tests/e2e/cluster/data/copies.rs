//! Data directories that start at new peer URLs: copies, and members that have moved.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::{LIMIT, Members, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

use crate::harness::tripwire::Tripwire;

/// Three stopped members with new URLs. Tripwires take the place of the originals.
async fn copies() -> (Members, Vec<Tripwire>) {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("kept", "1").await;
    members.cores.iter_mut().for_each(Core::kill);
    let originals = members.urls().into_iter().map(|url| Tripwire::at(&url["http://".len()..]));
    members.list = list(3);
    for core in &mut members.cores {
        core.set("METASTORE_INITIAL_CLUSTER", &members.list.join(","));
    }
    (members, originals.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_with_new_urls_find_each_other_and_never_dial_the_originals() {
    let (mut members, originals) = copies().await;
    members.cores[..2].iter_mut().for_each(Core::launch_again);
    eventually("the first copy is listed at its new URL", LIMIT, async || {
        let listed = members.client(0).member_list(Default::default()).await.ok()?.members;
        listed.iter().any(|it| it.peer_ur_ls == members.urls()[..1]).then_some(())
    })
    .await;
    // Its list now contains its own new URL, and the old URL of the third member.
    members.cores[0].restart().await;
    members.cores[2].launch_again();
    members.ready().await;
    assert_eq!(members.client(2).value("kept").await, "1");
    originals.iter().for_each(Tripwire::assert_untouched);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_lists_only_itself_says_why_it_dials_no_member() {
    let (mut members, originals) = copies().await;
    let copy = &mut members.cores[0];
    copy.set("METASTORE_INITIAL_CLUSTER", &members.list[0]);
    copy.launch_again();
    let has_said = async || copy.output().contains("may be a copy").then_some(());
    eventually("the log has the reason", LIMIT, has_said).await;
    originals.iter().for_each(Tripwire::assert_untouched);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lists_only_itself_moves_with_member_update() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let moved = (leader + 1) % 3;
    let status = members.client(moved).status(pb::StatusRequest {}).await.unwrap();
    members.cores[moved].kill();
    members.list[moved] = list(3).remove(moved);
    let id = status.header.unwrap().member_id;
    let peer_ur_ls = vec![members.urls().remove(moved)];
    members.client(leader).member_update(pb::MemberUpdateRequest { id, peer_ur_ls }).await.unwrap();
    members.cores[moved].set("METASTORE_INITIAL_CLUSTER", &members.list[moved]);
    for key in ["after the move", "after a restart"] {
        members.cores[moved].restart().await;
        members.client(moved).set(key, "1").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_take_a_new_member_only_after_the_originals_are_removed() {
    let (mut members, originals) = copies().await;
    members.cores.truncate(2);
    members.cores.iter_mut().for_each(Core::launch_again);
    members.ready().await;
    let client = members.client(members.leader().await);
    let listed = client.member_list(Default::default()).await.unwrap().members;
    let id = listed.iter().find(|it| it.name == "m2").unwrap().id;
    let add = pb::MemberAddRequest { peer_ur_ls: members.urls().split_off(2), is_learner: true };
    eventually("the refusal names the original", LIMIT, async || {
        let refusal = client.member_add(add.clone()).await.unwrap_err();
        refusal.message().ends_with(&format!("member remove {id:x}")).then_some(())
    })
    .await;
    let removed = async || client.member_remove(pb::MemberRemoveRequest { id }).await.ok();
    eventually("the original is removed", LIMIT, removed).await;
    eventually("a member is added", LIMIT, async || client.member_add(add.clone()).await.ok())
        .await;
    originals.iter().for_each(Tripwire::assert_untouched);
}
