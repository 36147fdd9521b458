//! Reads users, roles and tokens from the column `meta`.

use std::ops::Range;
use std::sync::Arc;

use metastore_domain::Fault;
use metastore_domain::auth::{Auth, Row, Tables, Token, Tokens};
use metastore_domain::command::TokenHash;
use metastore_domain::machine::level::LEVEL_AUTH;

use crate::disk::faults::damaged;
use crate::store::auth::{TABLES, TOKEN, TOKENS, decode, decode_token};
use crate::store::codec::damaged_row;
use crate::store::columns::{Column, META_HAS_USERS};
use crate::store::engine::Reads;

/// Reads all users, roles and tokens at startup. `level` is the cluster's feature level.
///
/// Missing or contradictory rows are reported as damage. If a member concluded from them that
/// authentication is disabled, it would serve every key to every client.
pub(crate) fn recover(reads: &dyn Reads, level: u32) -> Result<Auth, Fault> {
    let tables = Tables::restore(&read_all(reads, TABLES)?);
    // A cluster that has ever had users or roles is at `LEVEL_AUTH`, or has a marker row.
    let has_users = level == LEVEL_AUTH || reads.get(Column::Meta, META_HAS_USERS)?.is_some();
    if !tables.satisfies_invariants() || tables.is_used() != has_users {
        return Err(
            damaged("the data in column meta: users and roles are incomplete").into_damaged_rows()
        );
    }
    Ok(Auth { tables: Arc::new(tables), tokens: Tokens::restore(&read_all(reads, TOKENS)?) })
}

/// Looks up the simple token with this hash.
pub fn token(reads: &dyn Reads, hash: &TokenHash) -> Result<Option<Token>, Fault> {
    let row = reads.get(Column::Meta, &[TOKEN, hash].concat())?;
    row.map(|row| decode_token(&row).ok_or_else(|| damaged_row(Column::Meta, TOKEN))).transpose()
}

/// A summary by which the users and roles of two stores are compared. Both numbers are 0 if the
/// store has no such rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest {
    /// The number of changes of users and roles.
    pub changes: u64,
    /// A checksum of the rows of users and roles.
    pub sum: u32,
}

pub fn digest(reads: &dyn Reads) -> Result<Digest, Fault> {
    let mut changes = 0;
    let mut sum = 0;
    for row in read_all(reads, TABLES)? {
        row.feed(&mut |field| sum = crc32c::crc32c_append(sum, field));
        if let Row::Switch(switch) = row {
            changes = switch.changes;
        }
    }
    Ok(Digest { changes, sum })
}

fn read_all(reads: &dyn Reads, keys: Range<&[u8]>) -> Result<Vec<Row>, Fault> {
    let mut rows = Vec::new();
    let mut cursor = reads.cursor(Column::Meta, keys.start, Some(keys.end))?;
    while let Some((key, value)) = cursor.row() {
        // The error names the range and not the row's key, which may contain text from a client.
        rows.push(decode(key, value).ok_or_else(|| damaged_row(Column::Meta, keys.start))?);
        cursor.advance()?;
    }
    Ok(rows)
}
