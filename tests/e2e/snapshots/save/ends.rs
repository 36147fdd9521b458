//! Snapshots wait for their turn. A stream that is refused or breaks off ends with an error, and
//! leaves no file.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::free_space::keep_free_bytes;
use metastore_tests::client::{CallResult, Client, TIMEOUT};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::filler::fill_at_once;
use metastore_tests::member::Core;
use metastore_tests::volume::{Volume, volume_bytes};
use pb::alarm_request::AlarmAction;
use pb::auth_client::AuthClient;
use pb::maintenance_client::MaintenanceClient;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Request, Status};

use super::stream::{Saving, all_files_go, fill, held_files};

const WAITING_MAX: usize = 64;

async fn filled(variables: &[(&str, &str)]) -> Core {
    let core = Core::start_with(variables).await;
    fill(&core).await;
    core
}

#[track_caller]
fn assert_error<T>(result: Result<T, Status>, code: Code, text: &str) -> Status {
    let status = result.err().unwrap_or_else(|| panic!("no error, expected {text:?}"));
    assert!(status.code() == code && status.message().contains(text), "{status}");
    status
}

#[tokio::test]
async fn snapshots_that_are_requested_together_are_all_sent() {
    let core = Core::start().await;
    let revision = core.client().set("a", "1").await;
    let save = async |_| {
        let saving = Saving::begin(&core).await.unwrap();
        assert_eq!(saving.revision(), revision);
        saving.finish().await.unwrap();
    };
    join_all((0..12).map(save)).await;
}

/// Fills the queue behind two running streams. Returns the calls that wait.
async fn queued(core: &Core) -> JoinSet<CallResult<()>> {
    let mut calls = JoinSet::new();
    for _ in 0..=WAITING_MAX {
        let mut client = MaintenanceClient::new(core.client().channel());
        calls.spawn(async move { client.snapshot(pb::SnapshotRequest {}).await.map(drop) });
    }
    let first = timeout(TIMEOUT, calls.join_next()).await.unwrap().unwrap().unwrap();
    assert_error(first, Code::ResourceExhausted, "64 snapshots are waiting");
    calls
}

#[tokio::test]
async fn the_queue_of_snapshots_is_bounded_and_ends_when_core_stops() {
    let mut core = filled(&[("METASTORE_SHUTDOWN_GRACE", "1s")]).await;
    let _unread = (Saving::begin(&core).await.unwrap(), Saving::begin(&core).await.unwrap());
    let waiting = queued(&core).await;
    assert!(core.stop().await.success());
    for ended in waiting.join_all().await {
        assert_error(ended, Code::Unavailable, "server stopped");
    }
}

#[tokio::test]
async fn a_third_stream_waits_until_one_is_cancelled_or_not_read() {
    let mut core = filled(&[]).await;
    let unread = Saving::begin(&core).await;
    let cancelled = Saving::begin(&core).await;
    // Cancelled calls must give up their places.
    queued(&core).await.shutdown().await;
    let third = eventually("a place is free", TIMEOUT, async || {
        let mut third = Box::pin(Saving::begin(&core));
        timeout(Duration::from_millis(500), &mut third).await.is_err().then_some(third)
    });
    let third = third.await;
    let newest = core.client().set("during the wait", "1").await;
    drop(cancelled.unwrap());
    let third = third.await.unwrap();
    assert_eq!(third.revision(), newest);
    third.finish().await.unwrap();
    assert!(!held_files(&mut core).is_empty(), "the stream that is not read has files");
    all_files_go(&mut core).await;
    assert_error(unread.unwrap().finish().await, Code::Aborted, "has read nothing for 30 s");
}

#[tokio::test]
async fn a_stream_ends_with_an_error_when_core_stops_or_is_killed() {
    let mut core = filled(&[("METASTORE_SHUTDOWN_GRACE", "1s")]).await;
    let saving = Saving::begin(&core).await.unwrap();
    assert!(core.stop().await.success());
    assert!(saving.finish().await.is_err());

    core.restart().await;
    let saving = Saving::begin(&core).await.unwrap();
    assert!(!held_files(&mut core).is_empty());
    core.kill();
    assert!(saving.finish().await.is_err());
    core.restart().await;
    assert_eq!(held_files(&mut core), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn a_damaged_value_ends_the_stream_and_the_member_refuses_the_next() {
    let mut core = Core::start().await;
    Values::of(50_000).fill(&core.client(), "large", 0..30, |_| 0).await;
    core.stop().await;
    let files = fs::read_dir(core.data().join("state")).unwrap().map(|it| it.unwrap().path());
    let values = files.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&values).unwrap();
    bytes[1_000_000] ^= 1;
    fs::write(&values, bytes).unwrap();
    core.restart().await;
    assert_error(Saving::begin(&core).await.unwrap().finish().await, Code::Internal, "checksum");
    let refused = eventually("it refuses", TIMEOUT, async || Saving::begin(&core).await.err());
    assert_error(Err::<(), _>(refused.await), Code::FailedPrecondition, "are damaged");
}

async fn login(client: &Client, name: &str) -> String {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: name.to_owned() };
    AuthClient::new(client.channel()).authenticate(request).await.unwrap().into_inner().token
}

#[tokio::test]
async fn only_the_role_root_gets_a_snapshot_and_a_stream_ends_without_it() {
    let mut core = filled(&[("METASTORE_BCRYPT_COST", "4")]).await;
    let client = core.client();
    let role = || "root".to_owned();
    let mut auth = AuthClient::new(client.channel());
    for user in ["root", "backup"].map(str::to_owned) {
        let name = user.clone();
        let password = user.clone();
        auth.user_add(pb::AuthUserAddRequest { name, password, ..<_>::default() }).await.unwrap();
        auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role: role() }).await.unwrap();
    }
    let anonymous = Saving::begin(&core).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    assert_error(anonymous.finish().await, Code::InvalidArgument, "user name is empty");
    assert_error(Saving::begin(&core).await, Code::InvalidArgument, "user name is empty");

    let token = login(&client, "backup").await;
    let saving = Saving::begin_with(&core, Some(&token)).await.unwrap();
    let mut revoke =
        Request::new(pb::AuthUserRevokeRoleRequest { name: "backup".to_owned(), role: role() });
    revoke.metadata_mut().insert("token", login(&client, "root").await.parse().unwrap());
    auth.user_revoke_role(revoke).await.unwrap();
    assert_error(saving.finish().await, Code::PermissionDenied, "permission denied");
    let again = Saving::begin_with(&core, Some(&token)).await;
    assert_error(again, Code::PermissionDenied, "permission denied");
    all_files_go(&mut core).await;
}

#[tokio::test]
async fn a_disk_without_space_for_the_sort_is_refused_with_both_numbers_and_takes_writes() {
    // Of 120 MiB, 48 stay free and 24 more are for writes. The data has 20, and the sort needs 20.
    let mut core = filled(&[("METASTORE_DISK_CAPACITY_BYTES", "120MiB")]).await;
    Saving::begin(&core).await.unwrap().finish().await.unwrap();
    let first = Saving::begin(&core).await.unwrap();
    let refused = assert_error(Saving::begin(&core).await, Code::ResourceExhausted, "disk space");
    let numbers = refused.message().split(' ').filter_map(|word| word.parse().ok());
    let [needed, available] = numbers.collect::<Vec<u64>>()[..] else { panic!("{refused}") };
    assert!((20_000_000..21_000_000).contains(&needed) && available < needed, "{refused}");
    let client = core.client();
    client.set("still", "writable").await;
    assert!(client.alarms(AlarmAction::Get, pb::AlarmType::None).await.is_empty());
    first.finish().await.unwrap();
    all_files_go(&mut core).await;
    Saving::begin(&core).await.unwrap().finish().await.unwrap();
}

#[tokio::test]
async fn a_stream_gives_its_space_back_when_the_disk_fills() {
    // RocksDB may rewrite the 20 MB of data at any moment. On this volume, that decides nothing.
    let Some(volume) = Volume::new(4096, "a disk that fills during a snapshot") else { return };
    let mut core = Core::launch_on(&volume.path().join("data"), &[]);
    core.ready().await;
    fill(&core).await;
    let saving = Saving::begin(&core).await.unwrap();
    // Writes need `reserve`, and the stream a quarter more. This is 50 MiB from both limits.
    let reserve = keep_free_bytes(volume_bytes(&volume.path()));
    fill_at_once(&volume.path(), reserve + reserve / 8);
    all_files_go(&mut core).await;
    core.client().set("still", "writable").await;
    assert_error(saving.finish().await, Code::Aborted, "writes need the snapshot's space");
}
