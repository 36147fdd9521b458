//! A process of a release before 0.4.0 is refused before it changes the members.
//! `network/lost_messages.rs` tests such a process that is a member already.

use metastore_messages::peer as pb;
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::operator::{announce, first_of, id_of, listed, logged};

use crate::harness::fake_member::Directory;
use crate::network::strangers::connect;

const STEP: &str = "upgrade all members to 0.4.0 first";

fn url_of(listed: &str) -> &str {
    listed.split_once('=').unwrap().1
}

/// The member at `url` may refuse for other reasons at first, but must never admit the applicant.
async fn assert_gets_the_step(applicant: &Directory, url: &str) {
    eventually("the applicant gets the upgrade step", LIMIT, async || {
        applicant.join(url).await.unwrap_err().message().contains(STEP).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_does_not_replace_a_lost_member() {
    let mut members = Members::start(3, &[]).await;
    let lost = (members.leader().await + 1) % 3;
    let urls = members.urls();
    let other = (lost + 1) % 3;
    let before = listed(&members.cores[other]).await;
    members.cores[lost].kill();
    let response = pb::Introduction { volume: 7, ..Default::default() };
    let applicant = Directory::responding(&urls[lost], response);
    assert_gets_the_step(&applicant, &urls[other]).await;
    assert_eq!(listed(&members.cores[other]).await, before);
}

/// A second voter is admitted without a leader, and a learner by the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_does_not_take_the_place_of_an_added_member() {
    for is_learner in [false, true] {
        let members = first_of(list(2), &[]).await;
        announce(&members, is_learner).await;
        let response = pb::Introduction { volume: 7, ..Default::default() };
        let applicant = Directory::responding(url_of(&members.list[1]), response);
        assert_gets_the_step(&applicant, url_of(&members.list[0])).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_neither_bootstraps_with_it_nor_joins_it() {
    for cluster_id in [0, 5] {
        let list = list(2);
        let response = pb::Introduction { volume: 7, cluster_id, ..Default::default() };
        let _other = Directory::responding(url_of(&list[1]), response);
        let core = launch(&list, 0, &[]);
        logged(&core, STEP).await;
        assert!(!core.data().join("IDENTITY").exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_handshake_without_a_boot_id_is_refused() {
    let members = Members::start(2, &[]).await;
    let header = members.client(0).status(Default::default()).await.unwrap().header.unwrap();
    let hello = pb::Hello {
        protocol: 1,
        cluster_id: header.cluster_id,
        from: id_of(&members.cores[1]).await,
        to: header.member_id,
        ..Default::default()
    };
    let frames = tokio_stream::once(pb::Frame { hello: Some(hello), packet: None });
    let refusal = connect(&members.urls()[0]).await.packets(frames).await.unwrap_err();
    assert!(refusal.message().contains(STEP), "{refusal}");
}
