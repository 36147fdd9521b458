//! The layout of etcd's database, for tests that change or damage one.

use std::fs;
use std::path::Path;

use super::site::Site;

pub const PAGE: usize = 4096;

/// The key of the first change of a revision in the bucket `key`.
pub fn revision_key(revision: i64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

/// A database without free pages, and the offset of the only branch of its bucket `key`.
pub async fn with_branch(site: &Site, file: &Path) -> (Vec<u8>, usize) {
    let bytes = fs::read(site.rewrite(file, PAGE as u32, &[]).await).unwrap();
    let branch = bytes.chunks(PAGE).position(|page| page[8..10] == [1, 0]).unwrap();
    (bytes, branch * PAGE)
}
