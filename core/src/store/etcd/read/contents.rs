//! Summarizes an etcd database before it is imported. Reading the summary checks every row, and
//! writes nothing.

use std::collections::BTreeSet;

use metastore_domain::lease::Leases;
use metastore_domain::{Fault, Revision, auth};
use prost::Message;

use super::bolt::{Bolt, Row};
use super::changes::{Visited, decode_position, visit_changes};
use super::{members, users};
use crate::store::codec::decode_number;
use crate::store::etcd::layout::{
    BUCKET_LEASE, BUCKET_META, CONSISTENT_INDEX, FINISHED_COMPACTION, Lease, SCHEDULED_COMPACTION,
    STORAGE_VERSION, WAS_ENCRYPTED,
};

/// The newest minor version of etcd 3 whose files are known.
const MINOR_MAX: u64 = 7;
/// Progress is reported after about this many bytes.
const REPORT_BYTES: u64 = 1 << 20;
/// The approximate bytes that a row of this store's history needs in addition to the user's key.
const HISTORY_ROW_OVERHEAD_BYTES: u64 = 40;

#[derive(Debug, Default)]
pub struct Contents {
    pub revision: i64,
    /// The compacted revision, or −1 before the first compaction. A compaction that etcd began but
    /// did not finish counts too.
    pub compacted: i64,
    /// The revision that `etcdutl snapshot restore --bump-revision` has last jumped to, if any.
    pub bump: Option<i64>,
    /// The newest entry of etcd's log that the database includes.
    pub applied_index: u64,
    /// The ids in the bucket `members`. That bucket may be inaccurate, as [`members`] explains.
    pub members: BTreeSet<u64>,
    /// The database states a storage version, which means that etcd 3.6 or later has written it.
    pub has_storage_version: bool,
    /// metastore has written the database from data that was restored from encrypted backups.
    pub was_encrypted: bool,
    pub leases: Leases,
    /// Users and roles.
    pub auth: Vec<auth::Row>,
    /// The approximate size of all puts and deletes.
    pub change_bytes: u64,
    /// The approximate size of the additional rows that this store needs to keep their history.
    pub event_bytes: u64,
}

impl Contents {
    /// Reads and checks the database. `progress` is called with the bytes of the changes read so
    /// far.
    pub fn read(bolt: &Bolt<'_>, progress: &dyn Fn(u64)) -> Result<Self, Fault> {
        let mut contents = Self { compacted: -1, ..Self::default() };
        bolt.rows(BUCKET_META, &mut |row| contents.add_meta(bolt, &row))?;
        contents.leases = leases(bolt)?;
        contents.members = members::in_database(bolt);
        contents.auth = users::read(bolt)?;
        let compacted = contents.compacted;
        let mut reported = 0;
        let Visited { last, bump } = visit_changes(bolt, compacted, &mut |change| {
            contents.change_bytes += change.bytes();
            if change.at.main >= compacted {
                // The store writes the key twice: in its column `events`, and in either `births` or
                // `history`.
                contents.event_bytes +=
                    2 * (change.kv.key.len() as u64 + HISTORY_ROW_OVERHEAD_BYTES);
            }
            if contents.change_bytes >= reported + REPORT_BYTES {
                reported = contents.change_bytes;
                progress(reported);
            }
            Ok(())
        })?;
        contents.bump = bump;
        contents.revision = last.max(compacted).max(Revision::FIRST);
        Ok(contents)
    }

    fn add_meta(&mut self, bolt: &Bolt<'_>, row: &Row) -> Result<(), Fault> {
        let damaged = || bolt.damaged_at(row.page, "a row of the bucket meta does not decode");
        match row.key.as_ref() {
            CONSISTENT_INDEX => {
                self.applied_index = decode_number(&row.value).ok_or_else(damaged)?.cast_unsigned();
            }
            SCHEDULED_COMPACTION | FINISHED_COMPACTION => {
                let (at, _) = decode_position(&row.value).ok_or_else(damaged)?;
                self.compacted = self.compacted.max(at.main);
            }
            WAS_ENCRYPTED => self.was_encrypted = true,
            STORAGE_VERSION => {
                self.has_storage_version = true;
                let (major, minor) = parse_major_minor(&row.value).ok_or_else(damaged)?;
                if (major, minor) > (3, MINOR_MAX) {
                    return Err(Fault::corrupt(format!(
                        "{}: etcd {major}.{minor} wrote it, and this version reads files up to \
                         3.{MINOR_MAX}; use a newer metastore, or downgrade etcd first",
                        bolt.name()
                    )));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Parses the first two numbers of a version such as `3.6.0`.
fn parse_major_minor(version: &[u8]) -> Option<(u64, u64)> {
    let mut parts = version.split(|it| *it == b'.');
    let major = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    let minor = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    Some((major, minor))
}

pub fn lease_count(bolt: &Bolt<'_>) -> Result<usize, Fault> {
    let mut count = 0;
    bolt.rows(BUCKET_LEASE, &mut |_row| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

pub fn leases(bolt: &Bolt<'_>) -> Result<Leases, Fault> {
    let mut leases = Leases::default();
    bolt.rows(BUCKET_LEASE, &mut |row| {
        let added = add_lease(&mut leases, &row);
        added.ok_or_else(|| bolt.damaged_at(row.page, "a lease does not decode"))
    })?;
    Ok(leases)
}

/// Returns `None` if the row is damaged.
fn add_lease(leases: &mut Leases, row: &Row) -> Option<()> {
    let Lease { id, ttl, remaining_ttl } = Lease::decode(row.value.as_ref()).ok()?;
    let is_possible = id != 0 && ttl.max(remaining_ttl) <= Leases::TTL_MAX;
    if !is_possible || decode_number(&row.key) != Some(id) {
        return None;
    }
    // The time to live is at least 1, because in this store 0 marks a lease that is being revoked.
    leases.grant(id, ttl.max(1)).ok()?;
    leases.checkpoint(id, remaining_ttl)?;
    Some(())
}
