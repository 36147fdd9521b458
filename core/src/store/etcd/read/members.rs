//! Reads the ids of the cluster's members from the files of an etcd data directory.
//!
//! The database's bucket `members` may be inaccurate. It lacks a member that was added just before
//! a crash, and it lacks the directory's own member after that member's removal. A restore with
//! etcdctl 3.4 also leaves the snapshot's members in the bucket, beside the members of the restored
//! cluster. This file therefore also reads the members from etcd's Raft snapshots.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;

use super::bolt::Bolt;
use crate::store::etcd::layout::BUCKET_MEMBERS;

/// The most ids that are kept. No real cluster has as many members, so this only bounds the memory
/// that a damaged file can take.
pub(super) const IDS_MAX: usize = 1000;

/// A file `snap/*.snap`.
#[derive(Message)]
struct SnapFile {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    snapshot: Bytes,
}

#[derive(Message)]
struct RaftSnapshot {
    #[prost(message, tag = "2")]
    metadata: Option<Metadata>,
}

#[derive(Message)]
struct Metadata {
    #[prost(message, tag = "1")]
    conf_state: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Message)]
struct ConfState {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
}

/// Returns the ids in the bucket `members`. Errors, such as a missing bucket, are ignored, because
/// a restore only counts the ids.
pub(super) fn in_database(bolt: &Bolt<'_>) -> BTreeSet<u64> {
    let mut ids = BTreeSet::new();
    drop(bolt.rows(BUCKET_MEMBERS, &mut |row| {
        let id = str::from_utf8(&row.key).ok().and_then(|it| u64::from_str_radix(it, 16).ok());
        if let Some(id) = id
            && ids.len() < IDS_MAX
        {
            ids.insert(id);
        }
        Ok(())
    }));
    ids
}

/// Returns the index and the members of the Raft snapshot in a file `snap/*.snap`, or `None` if the
/// file is damaged.
pub fn in_snap_file(file: Bytes) -> Option<(u64, BTreeSet<u64>)> {
    let SnapFile { crc, snapshot } = SnapFile::decode(file).ok()?;
    if crc32c::crc32c(&snapshot) != crc {
        return None;
    }
    let Metadata { conf_state, index } = RaftSnapshot::decode(snapshot).ok()?.metadata?;
    let ConfState { voters, learners } = conf_state?;
    Some((index, voters.into_iter().chain(learners).collect()))
}
