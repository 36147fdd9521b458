//! A member that cannot serve says so, and the others go on without it.

use metastore_messages::etcdserverpb as pb;
use metastore_messages::etcdserverpb::watch_client::WatchClient;
use metastore_tests::client::http;
use metastore_tests::client::keep_alive::assert_renewal_is_refused_after_a_pause;
use metastore_tests::client::requests::{key, put, watch, watch_create};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{assert_refused, numbered};
use metastore_tests::cluster::{LIMIT, Members, launch, launch_on, list};
use metastore_tests::eventually::eventually;
use metastore_tests::filler;
use metastore_tests::member::{Core, Sidecar, Systemd};
use metastore_tests::operator::{logged, lose_volume, make_leader};
use metastore_tests::volume::Volume;
use pb::alarm_request::AlarmAction;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::Code;

use crate::changes::one_that_expects_another;

/// Of such a volume 128 MiB must stay free.
const VOLUME_MIB: u64 = 512;
const FULL: &str = "the disk of this member is full";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// Three members, of which the first ones have their data on these volumes.
async fn on_volumes(volumes: &[&Volume]) -> Members {
    let list = list(3);
    let start = |index: usize| match volumes.get(index) {
        Some(volume) => launch_on(&volume.path().join("data"), &list, index, &[]),
        None => launch(&list, index, &[]),
    };
    let mut members = Members { cores: (0..3).map(start).collect(), list };
    members.ready().await;
    members
}

/// Waits until every health check of core and of its sidecar fails for this reason.
async fn says(core: &Core, why: &str) {
    let sidecar = Sidecar::start(core, &[]).await;
    let checks = [
        (core.address(), "/health"),
        (core.address(), "/readyz"),
        (sidecar.address(), "/readiness"),
    ];
    for (address, path) in checks {
        eventually(&format!("{path} says: {why}"), LIMIT, async || {
            let response = http::get(&address, path).await.ok()?;
            (response.status == 503 && response.body.contains(why)).then_some(())
        })
        .await;
    }
    assert_eq!(sidecar.probe("/liveness").await.status, 200);
    let text = format!("metastore: {why}; ask another member");
    assert_refused(core.client().range(key("health")).await, Code::Unavailable, &text);
    let again_elsewhere = "there is no connection available";
    assert_refused(core.client().put(put("a", "1")).await, Code::Unavailable, again_elsewhere);
}

async fn is_alarmed(members: &Members, index: usize) -> bool {
    !members.client(index).alarms(AlarmAction::Get, pb::AlarmType::None).await.is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_steps_aside_and_catches_up_when_it_has_space() {
    let Some(volume) = Volume::new(VOLUME_MIB, "one full disk") else { return };
    let mut members = on_volumes(&[&volume]).await;
    make_leader(&members, 0).await;
    let mut watching = Watching::one(&members.client(0), watch("silent")).await;
    filler::fill_at_once(&volume.path(), 8 << 20);
    says(&members.cores[0], FULL).await;
    assert_eq!(watching.try_next().await.unwrap_err().code(), Code::Unavailable);
    eventually("another member leads", LIMIT, async || (members.leader().await != 0).then_some(()))
        .await;
    // More than the volume has.
    for number in 0..150 {
        members.client(1 + number % 2).set(numbered("k", number), vec![b'x'; 100 << 10]).await;
    }
    assert!(!is_alarmed(&members, 1).await);

    // The quorum needs it now, and what it has missed does not fit.
    let follower = 3 - members.leader().await;
    members.cores[follower].kill();
    logged(&members.cores[0], "the quorum needs this member").await;
    says(&members.cores[0], FULL).await;
    members.cores[follower].launch_again();
    filler::free(&volume.path());
    members.ready().await;
    members.assert_have("k", 150).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_full_disk_and_no_leader_refuses_renewals_after_a_pause() {
    let Some(volume) = Volume::new(VOLUME_MIB, "renewals at a full disk") else { return };
    let mut members = on_volumes(&[&volume]).await;
    let client = members.client(0);
    let id = client.granted(600).await;
    filler::fill_at_once(&volume.path(), 8 << 20);
    says(&members.cores[0], FULL).await;
    members.cores[1..].iter_mut().for_each(Core::kill);
    eventually("renewals are refused", LIMIT, async || {
        client.keep_alive(&[id]).await.err().filter(|error| error.message().contains(FULL))
    })
    .await;
    assert_renewal_is_refused_after_a_pause(&client, id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn systemd_does_not_wait_for_a_member_whose_disk_is_too_full_to_catch_up() {
    let Some(volume) = Volume::new(VOLUME_MIB, "a start with a full disk") else { return };
    let mut members = on_volumes(&[&volume]).await;
    assert!(members.cores[0].stop().await.success());
    filler::fill_at_once(&volume.path(), 8 << 20);
    for number in 0..150 {
        members.client(1).set(numbered("k", number), vec![b'x'; 100 << 10]).await;
    }
    let systemd = Systemd::listen();
    let [(name, socket)] = systemd.variable();
    members.cores[0].set(name, socket);
    members.cores[0].launch_again();
    systemd.until(&format!("READY=1\nSTATUS={FULL}")).await;
    let local = pb::RangeRequest { serializable: true, ..key(numbered("k", 149)) };
    assert_eq!(members.client(0).range(local.clone()).await.unwrap_err().code(), Code::Unavailable);

    filler::free(&volume.path());
    systemd.until("STATUS=serving clients").await;
    assert_eq!(members.client(0).range(local).await.unwrap().count, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_with_a_full_disk_stops_no_write() {
    let Some(volume) = Volume::new(VOLUME_MIB, "a learner with a full disk") else { return };
    let (list, first, _) = one_that_expects_another(true).await;
    let learner = launch_on(&volume.path().join("data"), &list, 1, &[]);
    logged(&learner, "ready to serve client requests").await;
    filler::fill_at_once(&volume.path(), 8 << 20);
    logged(&learner, FULL).await;
    for number in 0..150 {
        first.client().set(numbered("k", number), vec![b'x'; 100 << 10]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_alarm_lasts_while_the_quorum_needs_a_full_disk() {
    let Some(volume) = Volume::new(VOLUME_MIB, "a full disk in the quorum") else { return };
    let mut members = on_volumes(&[&volume]).await;
    make_leader(&members, 1).await;
    members.client(1).set("old", "1").await;
    filler::fill_at_once(&volume.path(), 100 << 20);
    logged(&members.cores[0], FULL).await;
    members.cores[2].kill();
    eventually("the alarm is raised", LIMIT, async || is_alarmed(&members, 1).await.then_some(()))
        .await;
    assert_refused(members.client(1).put(put("new", "1")).await, Code::ResourceExhausted, NO_SPACE);
    members.cores[0].ready().await;
    members.client(0).wipe().await;

    // The full member cannot clear its alarm any more.
    members.cores[0].kill();
    members.cores[2].launch_again();
    eventually("writes go on", LIMIT, async || members.client(1).put(put("new", "1")).await.ok())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_of_full_disks_refuses_writes() {
    let volumes = [(); 2].map(|()| Volume::new(VOLUME_MIB, "two full disks"));
    let [Some(first), Some(second)] = &volumes else { return };
    let members = on_volumes(&[first, second]).await;
    [first, second].iter().for_each(|volume| filler::fill_at_once(&volume.path(), 100 << 20));
    let is_refused = async || {
        members.client(2).put(put("a", "1")).await.err().filter(|it| it.message() == NO_SPACE)
    };
    eventually("writes are refused", LIMIT, is_refused).await;
    filler::free(&first.path());
    eventually("writes go on", LIMIT, async || members.client(2).put(put("a", "1")).await.ok())
        .await;
    says(&members.cores[1], FULL).await;
}

/// Each disk has a little more than must stay free, and less than the put needs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_are_equally_full_raise_the_alarm() {
    let volumes = [(); 2].map(|()| Volume::new(VOLUME_MIB, "equally full disks"));
    let [Some(first), Some(second)] = &volumes else { return };
    let members = on_volumes(&[first, second]).await;
    [first, second].iter().for_each(|volume| filler::fill_at_once(&volume.path(), 129 << 20));
    eventually("the alarm is raised", LIMIT, async || {
        for index in 0..2 {
            drop(members.client(index).put(put("large", vec![b'x'; 1400 << 10])).await);
        }
        is_alarmed(&members, 2).await.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_disk_hangs_is_not_ready_and_ends_its_watches() {
    let Some(volume) = Volume::new(VOLUME_MIB, "a disk that hangs") else { return };
    let mut members = on_volumes(&[&volume]).await;
    make_leader(&members, 1).await;
    let request = members.client(0).led_request(tokio_stream::once(watch_create(watch("a"))));
    let mut events =
        WatchClient::new(members.client(0).channel()).watch(request).await.unwrap().into_inner();
    assert!(events.next().await.unwrap().unwrap().created);
    let frozen = volume.freeze();
    members.client(1).set("a", "1").await;
    let ended = timeout(LIMIT, events.message()).await.expect("the stream ends");
    assert_refused(ended, Code::Unavailable, "etcdserver: no leader");
    let ready = http::get(&members.cores[0].address(), "/readyz").await.unwrap();
    assert!(ready.body.contains("the disk of this member hangs"), "{}", ready.body);
    assert_eq!(http::get(&members.cores[0].address(), "/livez").await.unwrap().status, 200);
    drop(frozen);
    members.cores[0].ready().await;
    assert_eq!(members.client(0).value("a").await, "1");
}

/// `etcdctl move-leader` asks the first endpoint that names itself as the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_does_not_claim_to_lead() {
    let Some(volume) = Volume::new(VOLUME_MIB, "a leader whose disk hangs") else { return };
    let members = on_volumes(&[&volume]).await;
    make_leader(&members, 0).await;
    let frozen = volume.freeze();
    members.client(1).set("a", "1").await;
    logged(&members.cores[0], "the disk of this member hangs").await;
    let status = members.client(0).status(pb::StatusRequest {}).await.unwrap();
    assert_ne!(status.leader, status.header.unwrap().member_id);
    drop(frozen);
    logged(&members.cores[0], "the disk answers again").await;
}

/// The next volume is lost as soon as a check passes. With this election timeout, the promotion and
/// raft's check of the quorum are due at the same tick.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_passes_no_health_check_before_it_votes() {
    let timeouts = [("METASTORE_ELECTION_TIMEOUT", "500"), ("METASTORE_HEARTBEAT_INTERVAL", "100")];
    let mut members = Members::start(3, &timeouts).await;
    members.client(0).set("kept", "1").await;
    for round in 0..6 {
        let core = &mut members.cores[round % 3];
        lose_volume(core);
        core.launch_again();
        // As `/health` and as `etcdctl endpoint health` ask.
        eventually("the replacement is healthy", LIMIT, async || match round % 2 {
            0 => (http::get(&core.address(), "/health").await.ok()?.status == 200).then_some(()),
            _ => core.client().range(key("health")).await.ok().map(drop),
        })
        .await;
        assert!(!core.client().status(pb::StatusRequest {}).await.unwrap().is_learner);
    }
    assert_eq!(members.client(0).value("kept").await, "1");
}
