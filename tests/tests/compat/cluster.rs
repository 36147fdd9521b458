//! The member list, gRPC's health, and what is not served yet.

use metastore_proto::etcdserverpb as pb;
use metastore_proto::health::HealthCheckRequest;
use metastore_proto::health::health_check_response::ServingStatus;
use metastore_proto::health::health_client::HealthClient;
use metastore_proto::{v3electionpb, v3lockpb};
use metastore_tests::client::requests::{bytes, key};
use metastore_tests::client::{CallResult, assert_refused};
use metastore_tests::store::Store;
use tonic::Code;

#[tokio::test]
async fn the_member_lists_itself() {
    let store = Store::start().await;
    let ours = store.client.range(key("a")).await.unwrap().header.unwrap();
    for linearizable in [false, true] {
        let request = pb::MemberListRequest { linearizable };
        let list = store.client.member_list(request).await.unwrap();
        let header = list.header.unwrap();
        assert_eq!((header.revision, header.member_id), (0, ours.member_id), "no revision here");
        assert_eq!(list.members.len(), 1);
        let member = &list.members[0];
        assert_eq!((member.id, member.name.as_str()), (ours.member_id, "default"));
        assert_eq!(member.peer_ur_ls, ["http://localhost:2380"]);
        assert_eq!(member.client_ur_ls, [format!("http://{}", store.address)]);
        assert!(!member.is_learner);
    }
}

#[tokio::test]
async fn a_learner_is_announced_and_removed() {
    let store = Store::start().await;
    let client = &store.client;
    let add =
        |url: &str| pb::MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner: true };
    let added = client.member_add(add("http://127.0.0.1:9")).await.unwrap();
    let learner = added.member.unwrap();
    assert_eq!((learner.name.as_str(), learner.is_learner), ("", true));
    assert_eq!(added.members.len(), 2);
    assert!(learner.client_ur_ls.is_empty());

    let refusals = [
        (
            add("http://127.0.0.1:10"),
            Code::FailedPrecondition,
            "etcdserver: too many learner members in cluster",
        ),
        (add("nothing"), Code::InvalidArgument, "etcdserver: given member URLs are invalid"),
        (
            add("http://h:1/path"),
            Code::InvalidArgument,
            "etcdserver: given member URLs are invalid",
        ),
        (add("http://h:1/"), Code::InvalidArgument, "etcdserver: given member URLs are invalid"),
    ];
    let twice = client.member_add(add("http://127.0.0.1:9")).await.unwrap_err();
    assert_eq!(twice.code(), Code::FailedPrecondition);
    // etcd has the second text within a second: there the id follows from the time.
    let texts = ["etcdserver: Peer URLs already exists", "etcdserver: member ID already exist"];
    assert!(texts.contains(&twice.message()), "{twice:?}");
    for (request, code, text) in refusals {
        assert_refused(client.member_add(request).await, code, text);
    }
    let promoted = client.member_promote(pb::MemberPromoteRequest { id: learner.id }).await;
    let text = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_refused(promoted, Code::FailedPrecondition, text);

    let peer_ur_ls = vec!["http://127.0.0.1:11".to_owned()];
    let update = pb::MemberUpdateRequest { id: learner.id, peer_ur_ls: peer_ur_ls.clone() };
    let updated = client.member_update(update).await.unwrap();
    assert!(updated.members.iter().any(|it| it.id == learner.id && it.peer_ur_ls == peer_ur_ls));

    let removed = client.member_remove(pb::MemberRemoveRequest { id: learner.id }).await.unwrap();
    assert_eq!(removed.members.len(), 1);
    let again = client.member_remove(pb::MemberRemoveRequest { id: learner.id }).await;
    assert_refused(again, Code::NotFound, "etcdserver: member not found");
}

#[tokio::test]
async fn changes_of_unknown_members_are_refused() {
    let store = Store::start().await;
    let client = &store.client;
    let (code, text) = (Code::NotFound, "etcdserver: member not found");
    assert_refused(client.member_remove(pb::MemberRemoveRequest { id: 7 }).await, code, text);
    assert_refused(client.member_promote(pb::MemberPromoteRequest { id: 7 }).await, code, text);
    let peer_ur_ls = vec!["http://127.0.0.1:9".to_owned()];
    let update = pb::MemberUpdateRequest { id: 7, peer_ur_ls };
    assert_refused(client.member_update(update).await, code, text);
    let moved = client.move_leader(pb::MoveLeaderRequest { target_id: 7 }).await;
    assert_refused(moved, Code::FailedPrecondition, "etcdserver: bad leader transferee");

    let status = client.status(pb::StatusRequest {}).await.unwrap();
    let id = status.header.unwrap().member_id;
    let promoted = client.member_promote(pb::MemberPromoteRequest { id }).await;
    let text = "etcdserver: can only promote a learner member";
    assert_refused(promoted, Code::FailedPrecondition, text);
    let removed = client.member_remove(pb::MemberRemoveRequest { id }).await;
    let text = "etcdserver: re-configuration failed due to not enough started members";
    assert_refused(removed, Code::Unknown, text);
}

#[tokio::test]
async fn health_is_serving() {
    let store = Store::start().await;
    let mut health = HealthClient::new(store.client.channel());
    let whole = HealthCheckRequest { service: String::new() };
    let response = health.check(whole.clone()).await.unwrap().into_inner();
    assert_eq!(response.status(), ServingStatus::Serving);
    let mut watch = health.watch(whole).await.unwrap().into_inner();
    let first = watch.message().await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::Serving);
    let other = HealthCheckRequest { service: "nothing".into() };
    let refused = health.check(other).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::NotFound, "unknown service"));
}

/// The RPCs whose response is not `Unimplemented`.
#[derive(Default)]
struct Served(Vec<String>);

impl Served {
    fn check<T>(&mut self, rpc: &str, result: CallResult<T>) {
        let seen = result.err().map(|status| (status.code(), status.message().to_owned()));
        match seen {
            Some((Code::Unimplemented, text)) if !text.is_empty() => {}
            other => self.0.push(format!("{rpc}: {other:?}")),
        }
    }
}

#[tokio::test]
async fn what_comes_later_says_so() {
    let store = Store::start().await;
    if !store.is_ours("what etcd serves and we do not yet") {
        return;
    }
    let client = &store.client;
    let mut served = Served::default();
    served.check("Downgrade", client.downgrade(Default::default()).await);
    assert!(served.0.is_empty(), "{:#?}", served.0);
}

#[tokio::test]
async fn locks_and_elections_come_later() {
    let store = Store::start().await;
    if !store.is_ours("what etcd serves and we do not yet") {
        return;
    }
    let channel = store.client.channel();
    let mut served = Served::default();
    let mut lock = v3lockpb::lock_client::LockClient::new(channel.clone());
    let request = v3lockpb::LockRequest { name: bytes("l"), ..Default::default() };
    served.check("Lock", lock.lock(request).await);
    served.check("Unlock", lock.unlock(v3lockpb::UnlockRequest::default()).await);
    let mut election = v3electionpb::election_client::ElectionClient::new(channel);
    served.check("Campaign", election.campaign(v3electionpb::CampaignRequest::default()).await);
    served.check("Proclaim", election.proclaim(v3electionpb::ProclaimRequest::default()).await);
    served.check("Leader", election.leader(v3electionpb::LeaderRequest::default()).await);
    served.check("Resign", election.resign(v3electionpb::ResignRequest::default()).await);
    served.check("Observe", election.observe(v3electionpb::LeaderRequest::default()).await);
    assert!(served.0.is_empty(), "{:#?}", served.0);
}
