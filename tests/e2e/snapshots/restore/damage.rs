//! A damaged or foreign file is refused with the place, and nothing is written.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;
use metastore_tests::client::requests::delete;
use metastore_tests::etcd::files::{PAGE, revision_key, with_branch};
use metastore_tests::etcd::site::{Site, with_hash};

const WITHOUT_HASH: &[&str] = &["--skip-hash-check"];

fn write(site: &Site, bytes: &[u8]) -> PathBuf {
    let file = site.path("damaged.db");
    fs::write(&file, bytes).unwrap();
    file
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(bytes).unwrap();
    packer.finish().unwrap()
}

#[tokio::test]
async fn a_file_that_is_cut_short_or_has_a_flipped_bit_is_refused() {
    let Some(site) = Site::new() else { return };
    let whole = fs::read(site.snapshot(300, 100).await).unwrap();
    let len = whole.len();
    let packed = gzip(&whole);
    let flipped = |bytes: &[u8], at: usize| {
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 4;
        bytes
    };
    let value = whole.windows(2).rposition(|it| it == b"k/").unwrap() + 50;
    for (bytes, said) in [
        (Vec::new(), "it is too short".to_owned()),
        (whole[..len / 2].to_vec(), format!("cut short at byte {}", len / 2)),
        (whole[..len - 1].to_vec(), format!("ends at byte {} without a hash", len - 1)),
        (whole[..len - 32].to_vec(), "--skip-hash-check".to_owned()),
        (flipped(&whole, value), format!("the SHA-256 at byte {}", len - 32)),
        (flipped(&whole, len - 1), "the SHA-256".to_owned()),
        (packed[..packed.len() / 2].to_vec(), "cannot be unpacked: after".to_owned()),
        (flipped(&packed, packed.len() - 6), "cannot be unpacked: after".to_owned()),
    ] {
        site.assert_refused(&write(&site, &bytes), &[], 65, &said).await;
    }
    let core = site.serve(&write(&site, &whole[..len - 32]), WITHOUT_HASH).await;
    assert_eq!(metastore_tests::data::count(&core.client(), "k").await, 300);
}

#[tokio::test]
async fn the_file_of_another_program_is_refused() {
    let Some(site) = Site::new() else { return };
    let text = b"SQLite format 3\0".repeat(600_000);
    for bytes in [&text[..9000], &gzip(&text), &[0; 8224]] {
        site.assert_refused(&write(&site, bytes), &[], 65, "is not a snapshot of etcd").await;
    }
    let mut other = fs::read(site.snapshot(3, 10).await).unwrap();
    while let Some(at) = other.windows(9).position(|it| it == b"authUsers") {
        other[at + 4] = b'V';
    }
    site.assert_refused(&write(&site, &other), WITHOUT_HASH, 65, "has no bucket authUsers").await;
    site.assert_refused(&site.path("absent.db"), &[], 65, "check the source's path").await;
    let newer = [("meta", &b"storageVersion"[..], Some(&b"3.9.0"[..]))];
    let newer = with_hash(site.rewrite(&site.path("saved.db"), 4096, &newer).await);
    site.assert_refused(&newer, &[], 65, "etcd 3.9 wrote it").await;
}

#[tokio::test]
async fn pages_that_loop_or_point_outside_and_lengths_that_overflow_are_refused() {
    let Some(site) = Site::new() else { return };
    let (whole, branch) = with_branch(&site, &site.snapshot(300, 100).await).await;
    let first_child = branch + 24;
    let second_child = branch + 40;
    let child = &whole[first_child..][..8];
    let leaf = usize::from_le_bytes(child.try_into().unwrap()) * PAGE;
    let cases: [(usize, &[u8], usize, &str); 10] = [
        (first_child, &whole[branch..][..8], branch, "makes a loop"),
        (second_child, child, leaf, "its keys are out of order"),
        (first_child, &[0xff; 8], branch, "it points to page 18446744073709551615"),
        (first_child, &[0; 8], branch, "it points to page 0"),
        (leaf, &[0xff], leaf, "it has the number"),
        (leaf + 10, &[0xff; 2], leaf, "an element does not point at its key"),
        (leaf + 12, &[0xff; 4], leaf, "is impossible"),
        (leaf + 20, &[0xff; 4], leaf, "an element does not point at its key"),
        (leaf + 24, &[0xff; 4], leaf, "an impossible key"),
        (leaf + 28, &[0xff; 4], leaf, "an element reaches beyond the page"),
    ];
    for (at, patch, page, said) in cases {
        let mut bytes = whole.clone();
        bytes[at..][..patch.len()].copy_from_slice(patch);
        // The hash is right, as when etcd saves a snapshot of a damaged database.
        let file = with_hash(write(&site, &bytes));
        site.assert_refused(&file, &[], 65, said).await;
        site.assert_refused(&file, &[], 65, &format!("page {}, at byte {page}:", page / PAGE))
            .await;
    }
}

#[tokio::test]
async fn rows_that_are_missing_or_contradict_each_other_are_refused() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    for name in ["a", "b", "c"] {
        etcd.client().set(name, "1").await;
    }
    etcd.client().delete(delete("a")).await.unwrap();
    let file = site.save(&etcd).await;
    let third = revision_key(3);
    // The key, then its create revision, its mod revision and its version.
    let again = b"\n\x01a\x10\x03\x18\x03\x20\x01";
    let unborn = b"\n\x01z\x10\x02\x18\x03\x20\x02";
    for (change, said) in [
        (("key", &third[..], None), "changes before revision 4 are missing"),
        (("key", &third, Some(&b"\xff"[..])), "the row of revision 3 does not decode"),
        (("key", b"other", Some(b"1")), "the key of a row is no revision"),
        (("key", &third, Some(again)), "a key is created twice"),
        (("key", &third, Some(unborn)), "revision 3 does not follow the last version of its key"),
        (("lease", b"1", Some(b"\xff")), "a lease does not decode"),
        (("auth", b"authEnabled", Some(b"\x01")), "there is no user root"),
        (("auth", b"authEnabled", Some(b"\x05")), "a row of the bucket auth is unknown"),
    ] {
        let damaged = with_hash(site.rewrite(&file, 4096, &[change]).await);
        site.assert_refused(&damaged, &[], 65, said).await;
    }
}
