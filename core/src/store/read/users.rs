//! Reads users, roles and tokens.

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

/// Reads all rows. Rows that are missing or contradict each other are damage: a member that took
/// them for "auth is off" would serve every key to every client.
pub(crate) fn recover(reads: &dyn Reads, level: u32) -> Result<Auth, Fault> {
    let tables = Tables::restore(&read_all(reads, TABLES)?);
    let has_users = level == LEVEL_AUTH || reads.get(Column::Meta, META_HAS_USERS)?.is_some();
    if !tables.is_possible() || tables.is_used() != has_users {
        return Err(damaged("the data in column meta: users and roles are incomplete").of_rows());
    }
    Ok(Auth { tables: Arc::new(tables), tokens: Tokens::restore(&read_all(reads, TOKENS)?) })
}

/// The simple token with this hash.
pub fn token(reads: &dyn Reads, hash: &TokenHash) -> Result<Option<Token>, Fault> {
    let row = reads.get(Column::Meta, &[TOKEN, hash].concat())?;
    row.map(|row| decode_token(&row).ok_or_else(|| damaged_row(Column::Meta, TOKEN))).transpose()
}

/// The numbers by which the users and roles of two stores are compared. Both are 0 without rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest {
    /// The number of changes of users and roles.
    pub changes: u64,
    /// A checksum of their rows.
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
        // The error names no user: names are the text of clients.
        rows.push(decode(key, value).ok_or_else(|| damaged_row(Column::Meta, keys.start))?);
        cursor.advance()?;
    }
    Ok(rows)
}
