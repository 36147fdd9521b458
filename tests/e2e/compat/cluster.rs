//! The member list, gRPC's health, and downgrades.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::health::HealthCheckRequest;
use metastore_messages::health::health_check_response::ServingStatus;
use metastore_messages::health::health_client::HealthClient;
use metastore_tests::client::assert_refused;
use metastore_tests::client::requests::key;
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
    let code = Code::NotFound;
    let text = "etcdserver: member not found";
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

#[tokio::test]
async fn a_downgrade_checks_its_target_and_can_always_be_cancelled() {
    let store = Store::start().await;
    let downgrade = async |action, version: &str| {
        store.client.downgrade(pb::DowngradeRequest { action, version: version.into() }).await
    };
    let validate = 0;
    let enable = 1;
    let cancel = 2;
    let mut invalid = vec!["3.0", "3.7", "3.5.9", "3.5.0-rc.1", "4.0"];
    // A difference: etcd can go back one minor version.
    invalid.extend(store.core.as_ref().map(|_| "3.6"));
    for action in [validate, enable] {
        for version in ["", "3", "v3.6", "3.6.0.1", "3.x"] {
            let text = "etcdserver: wrong downgrade target version format";
            assert_refused(downgrade(action, version).await, Code::InvalidArgument, text);
        }
        for version in &invalid {
            let text = "etcdserver: invalid downgrade target version";
            assert_refused(downgrade(action, version).await, Code::InvalidArgument, text);
        }
    }
    assert_refused(downgrade(7, "3.6").await, Code::Unknown, "etcdserver: unknown method");
    let cancelled = downgrade(cancel, "anything").await.unwrap();
    assert_eq!((cancelled.version.as_str(), cancelled.header.is_some()), ("3.7", true));
}
