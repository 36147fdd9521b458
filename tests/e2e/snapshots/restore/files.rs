//! What real snapshot files have. A real etcd on the same file says what clients must see.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::write::GzEncoder;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    delete, delete_everything, delete_span, everything, key, put, span, watch_everything,
};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, assert_refused, numbered};
use metastore_tests::data::Values;
use metastore_tests::etcd::files::revision_key;
use metastore_tests::etcd::programs::{build, run};
use metastore_tests::etcd::site::{MOVE, Site, text, with_hash};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::seed::seeded;
use pb::alarm_request::AlarmAction;
use tonic::Code;

use metastore_tests::etcd::observed::Data;
use metastore_tests::etcd::workload::Workload;

/// A snapshot of random writes without a compaction, and the revision of a delete in their middle.
async fn random_snapshot(site: &Site) -> (PathBuf, i64) {
    let etcd = site.etcd().await;
    let mut random = seeded();
    let client = etcd.client();
    let mut workload = Workload::new(&client, &mut random);
    workload.change_keys(100).await;
    client.set("deleted", [7; 5000]).await;
    client.delete(delete("deleted")).await.unwrap();
    let middle = client.revision().await;
    workload.change_keys(60).await;
    client.set("last", "the watches end here").await;
    (site.save(&etcd).await, middle)
}

async fn in_etcd(site: &Site, file: &Path) -> Data {
    let etcd = site.programs.serve(file).await;
    Data::of(&etcd.client()).await
}

async fn in_core(site: &Site, file: &Path) -> Data {
    let core = site.serve(file, MOVE).await;
    Data::of(&core.client()).await
}

#[tokio::test]
async fn large_pages_gzip_and_the_buckets_of_etcd_3_4_change_nothing() {
    let Some(site) = Site::new() else { return };
    let (file, _) = random_snapshot(&site).await;
    let expected = in_etcd(&site, &file).await;
    for page_size in [16 << 10, 64 << 10] {
        let large = with_hash(site.rewrite(&file, page_size, &[]).await);
        in_core(&site, &large).await.assert_is(&expected);
    }
    let newer = [
        ("meta", "term"),
        ("meta", "confState"),
        ("meta", "storageVersion"),
        ("cluster", "clusterVersion"),
    ];
    let old =
        site.rewrite(&file, 4096, &newer.map(|(bucket, key)| (bucket, key.as_bytes(), None))).await;
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(&fs::read(with_hash(old)).unwrap()).unwrap();
    let packed = site.path("backup.db.gz");
    fs::write(&packed, packer.finish().unwrap()).unwrap();
    in_core(&site, &packed).await.assert_is(&expected);
}

#[tokio::test]
async fn a_zip_of_one_snapshot_restores_and_may_not_expand_beyond_its_pages() {
    let Some(site) = Site::new() else { return };
    let snapshot = fs::read(site.snapshot(10, 10).await).unwrap();
    let zip = |files: &[&[u8]]| {
        let path = site.path("etcd-snapshot.zip");
        // As Go's, this writer states the sizes after the data.
        let mut writer = zip::ZipWriter::new_stream(fs::File::create(&path).unwrap());
        for (at, bytes) in files.iter().enumerate() {
            writer
                .start_file(format!("snapshot-{at}"), zip::write::SimpleFileOptions::default())
                .unwrap();
            writer.write_all(bytes).unwrap();
        }
        writer.finish().unwrap();
        path
    };
    let core = site.serve(&zip(&[&snapshot]), MOVE).await;
    assert_eq!(metastore_tests::data::count(&core.client(), "k/").await, 10);
    site.assert_refused(&zip(&[&snapshot, &snapshot]), &[], 64, "exactly one file").await;
    let padded = [snapshot, vec![0; 70 << 20]].concat();
    site.assert_refused(&zip(&[&padded]), &[], 65, "expands to more than").await;
}

#[tokio::test]
async fn a_snapshot_in_an_archive_is_refused_with_the_advice_to_unpack_it() {
    let Some(site) = Site::new() else { return };
    let snapshot = site.snapshot(10, 10).await;
    let packed = site.path("packed");
    for (command, kind) in [
        ("tar cP \"$0\"", "a tar archive"),
        ("tar czP --format=pax \"$0\"", "a tar archive"),
        ("tar cP --format=v7 \"$0\"", "a tar archive"),
        ("gzip <\"$0\" | gzip", "gzip data"),
    ] {
        run(Path::new("sh"), &[&"-c", &format!("{command} >\"$1\""), &snapshot, &packed]).await;
        site.assert_refused(&packed, &[], 65, &format!("{kind}; unpack it")).await;
    }
}

#[tokio::test]
async fn a_restore_says_when_the_revision_no_longer_fits_32_bits() {
    let Some(site) = Site::new() else { return };
    let snapshot = site.snapshot(10, 10).await;
    let usual = site.restore(&snapshot, &site.path("usual"), &[]).await;
    usual.assert(0, "no longer fits 32 bits");
    usual.assert(0, "--bump-revision");
    for (bump, warns) in [("1000000000", false), ("2147483647", true)] {
        let ended = site.restore(&snapshot, &site.path(bump), &["--bump-revision", bump]).await;
        assert_eq!((ended.code, ended.output.contains("32 bits")), (Some(0), warns), "{ended:?}");
    }
}

#[tokio::test]
async fn a_compaction_that_was_cut_short_is_finished() {
    let Some(site) = Site::new() else { return };
    let (file, middle) = random_snapshot(&site).await;
    let scheduled = revision_key(middle);
    let cut =
        site.rewrite(&file, 4096, &[("meta", b"scheduledCompactRev", Some(&scheduled))]).await;
    let cut = with_hash(cut);
    let etcd = site.programs.serve(&file).await;
    etcd.client().compact_to(middle).await;
    in_core(&site, &cut).await.assert_is(&Data::of(&etcd.client()).await);
}

#[tokio::test]
async fn a_key_whose_lease_is_gone_stays_and_is_attached_to_nothing() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let client = etcd.client();
    let id = etcd.client().granted(600).await;
    client.put(pb::PutRequest { lease: id, ..put("orphan", "1") }).await.unwrap();
    let file =
        site.rewrite(&site.save(&etcd).await, 4096, &[("lease", &id.to_be_bytes(), None)]).await;
    let file = with_hash(file);
    let core = site.serve(&file, MOVE).await;
    let client = core.client();
    Data::of(&client).await.assert_is(&in_etcd(&site, &file).await);
    client.grant(pb::LeaseGrantRequest { id, ttl: 600 }).await.unwrap();
    client.revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
    assert_eq!(client.get("orphan").await.unwrap().lease, id);
}

#[tokio::test]
async fn the_empty_row_of_etcdutl_keeps_its_revision_and_is_no_key() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(3, 10).await;
    let bumped = site.path("bumped");
    let etcdutl = build("etcd").unwrap().join("etcdutl");
    let bump = "--bump-revision=5000";
    run(
        &etcdutl,
        &[&"snapshot", &"restore", &file, &"--data-dir", &bumped, &bump, &"--mark-compacted"],
    )
    .await;
    let core = site.serve(&bumped, MOVE).await;
    assert_eq!(core.client().revision().await, 5002);
    let etcd = site.programs.start(&bumped).await;
    etcd.client().set("later", "1").await;
    let core = site.serve(&site.save(&etcd).await, MOVE).await;
    let found = core.client();
    let expected = etcd.client();
    assert_eq!(found.revision().await, 5003);
    let all = async |client: &Client| client.range(everything()).await.unwrap().kvs;
    assert_eq!(all(&found).await, all(&expected).await);
}

#[tokio::test]
async fn by_default_the_revision_rises_and_members_and_alarms_are_dropped() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let old = etcd.client();
    let lease = etcd.client().granted(600).await;
    old.set("large", [1; 5000]).await;
    old.set("large", [2; 5000]).await;
    old.put(pb::PutRequest { lease, ..put("leased", "1") }).await.unwrap();
    old.alarms(AlarmAction::Activate, pb::AlarmType::Nospace).await;
    let before = old.range(everything()).await.unwrap();
    let core = site.serve(&site.save(&etcd).await, &[]).await;
    let client = core.client();
    let after = client.range(everything()).await.unwrap();
    assert_eq!(after.kvs, before.kvs);
    let before = before.header.unwrap();
    let after = after.header.unwrap();
    assert!(after.revision >= before.revision + 1_000_000_000);
    assert_ne!(after.cluster_id, before.cluster_id);
    assert_eq!(client.alarms(AlarmAction::Get, pb::AlarmType::None).await, []);
    let members = client.member_list(pb::MemberListRequest::default()).await.unwrap().members;
    assert_eq!(members.iter().map(|it| it.id).collect::<Vec<_>>(), [after.member_id]);

    // A client that has seen a later revision of the old cluster must list again.
    let revision = before.revision + 1000;
    let read = client.range(pb::RangeRequest { revision, ..key("large") }).await;
    assert_refused(
        read,
        Code::OutOfRange,
        "etcdserver: mvcc: required revision has been compacted",
    );
    let create = pb::WatchCreateRequest { start_revision: revision, ..watch_everything() };
    assert_eq!(Watching::one(&client, create).await.next().await.compact_revision, after.revision);
    client.revoke(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
    assert_eq!((client.get("leased").await, client.revision().await), (None, after.revision + 1));
}

/// The delete has more keys than a group of the import, and than a chunk of the counts.
#[tokio::test]
async fn counts_and_sizes_are_those_of_a_store_that_applied_the_writes() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let live = Core::start().await;
    for client in [etcd.client(), live.client()] {
        Values::of(20).fill(&client, "k", 0..6000, |_| 0).await;
        client.delete(delete_span(numbered("k", 500), numbered("k", 5500))).await.unwrap();
        client.set("large", [1; 5000]).await;
        client.set("large", [2; 6000]).await;
    }
    let restored = site.serve(&site.save(&etcd).await, MOVE).await;
    let client = restored.client();
    let newest = live.client().revision().await;
    for revision in [newest, newest - 2, newest - 3] {
        let range = span(numbered("k", 100), numbered("k", 5900));
        let request = pb::RangeRequest { revision, count_only: true, ..range };
        let expected = live.client().range(request.clone()).await.unwrap().count;
        assert_eq!(client.range(request).await.unwrap().count, expected, "at {revision}");
    }
    for compacted in [newest - 3, newest - 2, newest] {
        let mut sizes = Vec::new();
        for client in [restored.client(), live.client()] {
            sizes.push(client.status(pb::StatusRequest {}).await.unwrap().db_size_in_use);
            client.compact_to(compacted).await;
        }
        assert_eq!(sizes[0], sizes[1], "before the compaction to {compacted}");
    }
}

#[tokio::test]
#[ignore = "writes a million keys: make test-backups"]
async fn a_revision_with_a_million_deletes_is_restored_in_bounded_memory() {
    const SLOW: Duration = Duration::from_secs(600);
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let target = site.path("data");
    Values::of(100).fill(&etcd.client(), "k", 0..1_000_000, |_| 0).await;
    // On a slow machine the request times out, and etcd goes on with the delete.
    etcd.client().delete(delete_everything()).await.ok();
    let is_empty =
        async || (etcd.client().range(key(numbered("k", 0))).await.ok()?.count == 0).then_some(());
    eventually("etcd has deleted the keys", SLOW, is_empty).await;
    let expected = etcd.client().hash_kv(pb::HashKvRequest::default()).await.unwrap().hash;
    let file = site.save(&etcd).await;
    drop(etcd);
    let mut process =
        site.launch(&[&["restore", text(&file), "--data-dir", text(&target)], MOVE].concat());
    let mut peak = 0;
    let since = Instant::now();
    let status = eventually("the restore ends", SLOW, async || {
        peak = process.peak_if_running().unwrap_or(peak);
        process.has_ended()
    });
    assert!(status.await.success());
    eprintln!("the restore took {:?} and {} MiB", since.elapsed(), peak >> 20);
    assert!(peak < 320 << 20, "{peak} bytes");
    let mut core = Core::launch_on(&target, &[]);
    core.ready().await;
    assert_eq!(core.client().hash_kv(pb::HashKvRequest::default()).await.unwrap().hash, expected);
}
