//! Members whose peer URLs change, on purpose or by mistake.

use metastore_messages::etcdserverpb::MemberUpdateRequest;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, free_port};
use metastore_tests::operator::{id_of, listed, logged, make_leader};

const ADVERTISED: &str = "METASTORE_INITIAL_ADVERTISE_PEER_URLS";
const LIST: &str = "METASTORE_INITIAL_CLUSTER";

/// As after a discovery. The settings take effect at the next start.
async fn without_list() -> Members {
    let mut members = Members::start(3, &[]).await;
    let urls = members.urls();
    for (core, url) in members.cores.iter_mut().zip(urls) {
        core.unset(LIST);
        core.set(ADVERTISED, &url);
    }
    members
}

async fn writes(core: &Core) {
    eventually("a put succeeds", LIMIT, async || core.client().put(put("a", "1")).await.ok()).await;
}

async fn assert_any_two_are_a_quorum(members: &mut Members) {
    for absent in [2, 1, 0] {
        members.cores[absent].kill();
        writes(&members.cores[(absent + 1) % 3]).await;
        members.cores[absent].restart().await;
    }
}

async fn is_listed(core: &Core, urls: &[String]) {
    eventually("the member list has the URLs", LIMIT, async || {
        let members = core.client().member_list(Default::default()).await.ok()?.members;
        urls.iter().all(|url| members.iter().any(|it| it.peer_ur_ls == [url.clone()])).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_with_a_wrong_url_leaves_no_trace_once_it_is_corrected() {
    let mut members = without_list().await;
    for (index, url) in members.urls()[..2].iter().enumerate() {
        let core = &mut members.cores[index];
        core.kill();
        core.set(ADVERTISED, &format!("http://127.0.0.1:{}", free_port()));
        core.launch_again();
        logged(core, "may be a copy").await;
        core.kill();
        core.set(ADVERTISED, url);
        core.restart().await;
    }
    assert_any_two_are_a_quorum(&mut members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_start_with_wrong_urls_and_are_corrected() {
    let mut members = without_list().await;
    members.cores.iter_mut().for_each(Core::kill);
    for core in &mut members.cores {
        core.set(ADVERTISED, &format!("http://127.0.0.1:{}", free_port()));
        core.launch_again();
    }
    let urls = members.urls();
    for (core, url) in members.cores.iter_mut().zip(urls) {
        logged(core, "may be a copy").await;
        core.kill();
        core.set(ADVERTISED, &url);
    }
    members.cores.iter_mut().for_each(Core::launch_again);
    writes(&members.cores[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_change_from_addresses_to_their_names() {
    let mut members = without_list().await;
    members.cores.iter_mut().for_each(Core::kill);
    let named: Vec<_> =
        members.urls().iter().map(|it| it.replace("127.0.0.1", "localhost")).collect();
    for (core, url) in members.cores.iter_mut().zip(&named) {
        core.set(ADVERTISED, url);
        core.launch_again();
    }
    is_listed(&members.cores[0], &named).await;
    assert_any_two_are_a_quorum(&mut members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_url_that_does_not_lead_to_its_member_is_not_published() {
    let mut members = Members::start(3, &[]).await;
    let urls = members.urls();
    let core = &mut members.cores[0];
    core.set("METASTORE_LISTEN_PEER_URLS", &urls[0]);
    core.set(ADVERTISED, &format!("http://127.0.0.1:{}", free_port()));
    core.restart().await;
    logged(core, "does not lead to this member").await;
    writes(core).await;
    assert!(listed(core).await.iter().all(|it| urls.contains(&it.peer_ur_ls[0])));
}

/// The wrong start publishes only one of its two URLs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_url_that_was_published_is_replaced_after_the_correction() {
    let mut members = Members::start(3, &[]).await;
    let urls = members.urls();
    let [wrong, unused] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let core = &mut members.cores[0];
    core.set("METASTORE_LISTEN_PEER_URLS", &wrong);
    core.set(ADVERTISED, &format!("{wrong},{unused}"));
    core.restart().await;
    is_listed(core, &[wrong]).await;
    core.unset("METASTORE_LISTEN_PEER_URLS");
    core.unset(ADVERTISED);
    core.restart().await;
    is_listed(core, &urls).await;
}

/// As with a proxy that is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_does_not_undo_an_update_by_an_operator() {
    let mut members = without_list().await;
    for core in &mut members.cores {
        core.restart().await;
    }
    make_leader(&members, 0).await;
    let url = format!("http://127.0.0.1:{}", free_port());
    let update =
        MemberUpdateRequest { id: id_of(&members.cores[1]).await, peer_ur_ls: vec![url.clone()] };
    members.client(1).member_update(update).await.unwrap();
    members.cores[1].kill();
    members.cores[1].launch_again();
    logged(&members.cores[0], "its peer URLs have not changed").await;
    is_listed(&members.cores[0], &[url]).await;
}

/// Changes only the member's own entry in its settings.
async fn move_member(members: &mut Members, index: usize) -> String {
    let mut own = members.list.clone();
    own[index] = list(index + 1).remove(index);
    members.cores[index].set(LIST, &own.join(","));
    members.cores[index].restart().await;
    writes(&members.cores[index]).await;
    own[index].split_once('=').unwrap().1.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_move_one_by_one_by_their_own_settings() {
    let mut members = Members::start(3, &[]).await;
    let mut urls = Vec::new();
    for index in 0..3 {
        // From the second move on, the settings have the leader at a URL that it has left.
        make_leader(&members, (index + 2) % 3).await;
        urls.push(move_member(&mut members, index).await);
    }
    is_listed(&members.cores[0], &urls).await;
    assert_any_two_are_a_quorum(&mut members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_absent_finds_a_leader_that_has_moved() {
    let mut members = Members::start(5, &[]).await;
    let mut absent = members.cores.remove(4);
    absent.kill();
    move_member(&mut members, 0).await;
    make_leader(&members, 0).await;
    absent.launch_again();
    writes(&absent).await;
    assert_eq!(members.leader().await, 0);
}
