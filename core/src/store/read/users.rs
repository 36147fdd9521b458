//! Reads users, roles and tokens from the column `meta`.
//!
//! The *tables* are the users, the roles and one more row, the *switch* ([`Row::Switch`]). The
//! switch records whether authentication is enabled, and counts the changes of the tables.

use std::ops::Range;
use std::sync::Arc;

use metastore_domain::Fault;
use metastore_domain::auth::{Auth, RestoredSize, Row, Tables, Token, Tokens};
use metastore_domain::command::TokenHash;
use metastore_domain::machine::level::LEVEL_AUTH;

use crate::disk::faults::damaged;
use crate::store::auth::{TABLES_RANGE, TOKEN_PREFIX, TOKEN_RANGE, decode, decode_token};
use crate::store::codec::damaged_row;
use crate::store::columns::{Column, META_HAS_USERS};
use crate::store::engine::Reads;

/// Reads all users, roles and tokens at startup. `level` is the cluster's feature level.
///
/// Missing or contradictory rows are reported as damage. If a member concluded from them that
/// authentication is disabled, it would serve every key to every client.
pub(crate) fn recover(reads: &dyn Reads, level: u32) -> Result<Auth, Fault> {
    let tables = Tables::restore(&read_all(reads, TABLES_RANGE)?);
    let expects_users = has_ever_had_users(reads, level)?;
    if !tables.satisfies_invariants() || tables.is_used() != expects_users {
        return Err(
            damaged("the data in column meta: users and roles are incomplete").into_damaged_rows()
        );
    }
    Ok(Auth { tables: Arc::new(tables), tokens: Tokens::restore(&read_all(reads, TOKEN_RANGE)?) })
}

/// Whether the cluster has ever had a user or a role, according to evidence outside the tables.
fn has_ever_had_users(reads: &dyn Reads, level: u32) -> Result<bool, Fault> {
    // Only a user or a role brings a cluster to exactly this level, so it is evidence even in data
    // of an earlier release, which wrote no marker row. A higher level proves nothing: a standby,
    // for example, reaches it without any user.
    if level == LEVEL_AUTH {
        return Ok(true);
    }
    Ok(reads.get(Column::Meta, META_HAS_USERS)?.is_some())
}

/// Looks up the simple token with this hash.
pub fn token(reads: &dyn Reads, hash: &TokenHash) -> Result<Option<Token>, Fault> {
    let row = reads.get(Column::Meta, &[TOKEN_PREFIX, hash].concat())?;
    row.map(|row| decode_token(&row).ok_or_else(|| damaged_row(Column::Meta, TOKEN_PREFIX)))
        .transpose()
}

/// A summary by which the users and roles of two stores are compared. Both numbers are 0 if the
/// store has no such rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest {
    /// The number of changes of the tables, as the switch counts them.
    pub changes: u64,
    /// A checksum of the rows of the tables.
    pub sum: u32,
}

pub fn digest(reads: &dyn Reads) -> Result<Digest, Fault> {
    let mut changes = 0;
    let mut sum = 0;
    visit_rows(reads, TABLES_RANGE, |row| -> Result<(), Fault> {
        row.feed(&mut |field| sum = crc32c::crc32c_append(sum, field));
        if let Row::Switch(switch) = row {
            changes = switch.changes;
        }
        Ok(())
    })?;
    Ok(Digest { changes, sum })
}

/// The size that the users and roles have once they are loaded. This reads one row at a time.
pub fn restored_size(reads: &dyn Reads) -> Result<RestoredSize, Fault> {
    let mut size = RestoredSize::default();
    // The roles sort before the users.
    visit_rows(reads, TABLES_RANGE, |row| -> Result<(), Fault> {
        size.add(&row);
        Ok(())
    })?;
    Ok(size)
}

fn read_all(reads: &dyn Reads, keys: Range<&[u8]>) -> Result<Vec<Row>, Fault> {
    let mut rows = Vec::new();
    visit_rows(reads, keys, |row| -> Result<(), Fault> {
        rows.push(row);
        Ok(())
    })?;
    Ok(rows)
}

/// Visits the rows in the order of their keys, and holds one at a time.
pub(in crate::store) fn visit_rows<E: From<Fault>>(
    reads: &dyn Reads,
    keys: Range<&[u8]>,
    mut visit: impl FnMut(Row) -> Result<(), E>,
) -> Result<(), E> {
    let mut cursor = reads.cursor(Column::Meta, keys.start, Some(keys.end))?;
    while let Some((key, value)) = cursor.row() {
        // The error names the range and not the row's key, which may contain text from a client.
        visit(decode(key, value).ok_or_else(|| damaged_row(Column::Meta, keys.start))?)?;
        cursor.advance()?;
    }
    Ok(())
}
