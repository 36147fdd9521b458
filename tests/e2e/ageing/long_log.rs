//! The memory and the requests that a long stored log costs. Its listing is generated.

use std::time::Duration;

use metastore_backups::{
    Archive, BackupName, Id, Manifest, Recipients, SegmentName, Upload, now_ms, shown_time,
};
use metastore_tests::backups::commands::{temporary, text};
use metastore_tests::backups::mock::Mock;
use metastore_tests::backups::remote::Remote;
use metastore_tests::bucket;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};

use crate::{CORE_MIB, SIDECAR_MIB};

const SEGMENTS_PER_DAY: u32 = 8640;
const DAYS: u32 = 366;
/// The first day is a timeline of its own, which has expired.
const KEEP_LOG: &str = "8748h";
const LIMIT: Duration = Duration::from_secs(1140);

/// Both timelines are older than any that a sidecar starts.
fn segment(start_ms: i64, number: u32) -> SegmentName {
    let checksum = |number: u32| Id(u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let first_ms = start_ms + i64::from(number) * 10_000;
    SegmentName {
        timeline: Id(if number < SEGMENTS_PER_DAY { 1 } else { 2 }),
        first: u64::from(number) * 5000 + 1,
        last: u64::from(number + 1) * 5000,
        follows: checksum(number),
        checksum: checksum(number + 1),
        first_ms,
        until_ms: first_ms + 9990,
        revision: i64::from(number) * 4000,
        member: Id(1),
        number,
    }
}

fn store_daily_backups(archive: &Archive, start_ms: i64) {
    let mut upload = Upload::begin(archive, &Recipients::default(), Id(1)).unwrap();
    for day in 0..DAYS {
        let SegmentName { timeline, last: index, until_ms: unix_ms, revision, .. } =
            segment(start_ms, day * SEGMENTS_PER_DAY);
        let name = BackupName { timeline, index, unix_ms, revision, ..BackupName::default() };
        upload.finish(Manifest { name, ..Manifest::default() }).unwrap();
    }
}

/// A core with one key, whose backups follow the generated log. Also returns a stored moment.
async fn after_a_year(mock: &Mock, remote: &Remote, page_delay: Duration) -> (Core, String) {
    let start_ms = now_ms() - i64::from(DAYS) * 86_400_000 - 3_600_000;
    let (core, mut sidecar) = with_one_key(remote).await;
    let moment = shown_time(now_ms());
    remote.has(core.client().set("key", "new").await).await;
    sidecar.process().stop().await;
    let repository = remote.repository();
    let store = move || store_daily_backups(&repository.only_archive().unwrap(), start_ms);
    tokio::task::spawn_blocking(store).await.unwrap();
    mock.generate_log(DAYS * SEGMENTS_PER_DAY, page_delay, move |number| segment(start_ms, number));
    (core, moment)
}

/// Each program takes minutes to read the listing, so they run side by side.
#[tokio::test]
async fn retention_verify_and_a_restore_fit_their_memory() {
    tokio::join!(retention(), verify(), restore_to_a_time());
}

async fn retention() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    // The listing takes longer than a lock is valid without a renewal.
    let (core, _) = after_a_year(&mock, &remote, Duration::from_millis(50)).await;
    let variables = [
        ("METASTORE_BACKUP_INTERVAL", "1s"),
        ("METASTORE_BACKUP_KEEP_LOG", KEEP_LOG),
        ("METASTORE_LOG_LEVEL", "debug"),
    ];
    let mut sidecar = remote.sidecar(&core, &variables).await;
    let line = eventually("retention ends", LIMIT, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let output = sidecar.output();
        let peak_mib = sidecar.process().peak_bytes() >> 20;
        assert!(peak_mib < SIDECAR_MIB, "{peak_mib} MiB");
        output.lines().find(|line| line.contains("retention has run")).map(str::to_owned)
    })
    .await;
    eprintln!("retention: {} MiB", sidecar.process().peak_bytes() >> 20);
    // The first backup of the second timeline contains that timeline's first segment.
    let expired = SEGMENTS_PER_DAY + 1;
    assert!(line.contains(&format!("segments: {expired},")), "{line}");
}

/// `arguments` end with the option that takes a directory. Returns the output.
async fn assert_fits(core: &Core, arguments: &[&str]) -> String {
    let directory = temporary();
    let mut command = core.command(&[arguments, &[text(directory.path())]].concat());
    let mut peak_mib = 0;
    let status = eventually("the command ends", LIMIT, async || {
        peak_mib = command.peak_if_running().map_or(peak_mib, |bytes| bytes >> 20);
        // The rest is for a larger store.
        assert!(peak_mib < CORE_MIB / 2, "{peak_mib} MiB");
        command.has_ended()
    })
    .await;
    eprintln!("{}: {peak_mib} MiB", arguments[0]);
    assert!(status.success(), "{}", command.output());
    command.output()
}

async fn verify() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let (core, _) = after_a_year(&mock, &remote, Duration::ZERO).await;
    assert_fits(&core, &["verify", &remote.url, "--scratch"]).await;
}

async fn restore_to_a_time() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let (core, moment) = after_a_year(&mock, &remote, Duration::ZERO).await;
    let restore = ["restore", &remote.url, "--to-time", &moment, "--data-dir"];
    let output = assert_fits(&core, &restore).await;
    assert!(output.contains("restored revision 2"), "{output}");
}

async fn with_one_key(remote: &Remote) -> (Core, Sidecar) {
    // With a backup URL, a first start waits for the sidecar.
    let mut core = Core::launch(&remote.variables(&[]));
    let sidecar = remote.sidecar(&core, &[]).await;
    core.ready().await;
    remote.has(1).await;
    remote.has(core.client().set("key", "old").await).await;
    (core, sidecar)
}

#[tokio::test]
async fn a_sidecar_that_starts_lists_only_the_end_of_the_log() {
    const SEGMENTS: u32 = 10_100;
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let (core, mut sidecar) = with_one_key(&remote).await;
    sidecar.process().stop().await;
    let last = remote.catalog().await.segments().next_back().unwrap();
    let cluster = mock.names(&last.path())[0].replace(&last.path(), "");
    for number in last.number + 1..SEGMENTS {
        mock.put(&format!("{cluster}{}", SegmentName { number, ..last }.path()));
    }
    core.client().set("key", "new").await;
    mock.take_listed();

    let _sidecar = remote.sidecar(&core, &[]).await;
    let next = async || mock.names("/0000010/100-").pop();
    eventually("the sidecar continues the log", bucket::LIMIT, next).await;
    let listed = mock.take_listed();
    assert!(listed < 1000, "{listed} objects were listed");
}

#[tokio::test]
async fn a_restore_lists_the_log_once() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let _running = with_one_key(&remote).await;
    mock.generate_log(5000, Duration::ZERO, |number| segment(1, number));
    mock.take_listed();
    remote.attempt("restore", &remote.url, &[]).await.succeeded();
    assert_eq!(mock.take_listed() / 5000, 1);
}

#[tokio::test]
async fn a_quiet_store_is_restored_to_the_present_although_the_listing_is_slow() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let (core, _sidecar) = with_one_key(&remote).await;
    mock.generate_log(70_000, Duration::from_millis(500), |number| segment(1, number));
    // This moment passes during the listing.
    let moment = shown_time(now_ms() + 20_000);
    assert_fits(&core, &["restore", &remote.url, "--to-time", &moment, "--data-dir"]).await;
}
