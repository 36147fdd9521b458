//! What core's log says about the cluster.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::{LIMIT, Members, launch_on, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{
    announce, first_of, id_of, kill_and_remove, launch_next, logged, make_leader,
};

const ELECTED: &str = "the cluster has a new leader";
const NO_CONNECTION: &str = "no connection to another member";

/// The fields of a line about this member.
fn named(index: usize, id: u64) -> String {
    format!("name=\"m{index}\" member=\"{id:x}\"")
}

/// The lines with this text, from byte `from` of the log on.
fn lines(core: &Core, from: usize, text: &str) -> Vec<String> {
    core.output()[from..].lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_logs_a_new_leader_and_the_loss_of_it() {
    let mut members = Members::start(3, &[]).await;
    let next = (members.leader().await + 1) % 3;
    let leader = named(next, id_of(&members.cores[next]).await);
    make_leader(&members, next).await;
    for core in &members.cores {
        logged(core, &format!("INFO {ELECTED} {leader} term=")).await;
    }
    members.cores[next].kill();
    members.cores[(next + 1) % 3].kill();
    logged(&members.cores[(next + 2) % 3], "WARN the leader is lost").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_restart_is_one_line_and_connected_again() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let [restarted, follower] = [1, 2].map(|step| (leader + step) % 3);
    let member = named(restarted, id_of(&members.cores[restarted]).await);
    let mut others = Vec::new();
    for index in [leader, follower] {
        logged(&members.cores[index], &format!("connected to another member {member}")).await;
        others.push((index, members.cores[index].output().len()));
    }
    assert!(members.cores[restarted].stop().await.success());
    members.cores[restarted].restart().await;
    for (index, from) in others {
        let core = &members.cores[index];
        logged(core, &format!("INFO connected again to another member {member}")).await;
        let lost = lines(core, from, &format!("{NO_CONNECTION} {member}"));
        assert!(lost.len() == 1 && lost[0].contains("INFO"), "{lost:#?}");
        assert!(!lost[0].contains("this member"), "{lost:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_logs_each_change_of_members() {
    let mut members = Members::start(3, &[]).await;
    members.list.push(list(4).remove(3));
    let client = members.client(0);
    let id = announce(&members, true).await;
    launch_next(&mut members);
    for core in &members.cores[..3] {
        logged(core, &format!("a learner was added name=\"\" member=\"{id:x}\" urls=")).await;
        logged(core, &format!("a new member has started {}", named(3, id))).await;
    }
    let promote = async || client.member_promote(pb::MemberPromoteRequest { id }).await.ok();
    eventually("the learner is promoted", LIMIT, promote).await;
    let peer_ur_ls = vec![members.urls()[3].replace("127.0.0.1", "localhost")];
    let request = pb::MemberUpdateRequest { id, peer_ur_ls };
    let update = async || client.member_update(request.clone()).await.ok();
    eventually("the member is moved", LIMIT, update).await;
    let remove = async || client.member_remove(pb::MemberRemoveRequest { id }).await.ok();
    eventually("the member is removed", LIMIT, remove).await;
    let changes = [
        "a learner was promoted to voter",
        "the peer URLs of a member were changed",
        "a member was removed",
    ];
    for core in &members.cores[..3] {
        for change in changes {
            logged(core, &format!("INFO {change} {}", named(3, id))).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_logs_no_change_of_members() {
    let mut members = first_of(list(2), &[]).await;
    announce(&members, true).await;
    let core = &mut members.cores[0];
    logged(core, "a learner was added").await;
    core.kill();
    let from = core.output().len();
    core.restart().await;
    eventually(ELECTED, LIMIT, async || lines(core, from, ELECTED).pop()).await;
    assert_eq!(lines(core, from, "was added"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_that_starts_again_does_not_serve() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let client = members.client(leader);
    let core = &mut members.cores[(leader + 1) % 3];
    kill_and_remove(core, &client).await;
    let from = core.output().len();
    core.launch_again();
    assert_eq!(core.process().ended().await.code(), Some(65));
    assert_eq!(lines(core, from, "ready to serve"), [""; 0]);
    assert!(core.output().contains("this member was removed from the cluster"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_on_another_host_warns_of_its_old_peer_url() {
    let mut members = Members::start(3, &[]).await;
    let id = id_of(&members.cores[0]).await;
    members.cores.iter_mut().for_each(Core::kill);
    let moved = list(1);
    let force = [("METASTORE_FORCE_NEW_CLUSTER", "true")];
    let mut copy = launch_on(members.cores[0].data(), &moved, 0, &force);
    copy.ready().await;
    let url = moved[0].strip_prefix("m0=").unwrap();
    logged(&copy, &format!("etcdctl member update {id:x} --peer-urls={url}")).await;
}
