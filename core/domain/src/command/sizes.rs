//! Estimates the size of a command: for the quota, in the Raft log, and on the disk.

use bytes::Bytes;

use super::auth::{AuthChange, Permission, TokenChange};
use super::kinds::{Command, Operand, Operation, Txn};
use crate::KeyRange;
use crate::kv::version::APART_BYTES;

/// The fixed size that is counted for each operation or compare, in addition to its keys and value.
/// etcd uses the same number for a put.
const OPERATION_BYTES: u64 = 256;
/// The size that etcd counts towards the quota for a lease.
const LEASE_GRANT_BYTES: u64 = 64;
/// A put writes its key to at most this many rows.
const KEY_COPIES_MAX: usize = 6;

/// A function that estimates the size of a put from its key and value.
type PutBytes = fn(&[u8], &[u8]) -> u64;

/// The size of one copy of a put. Both the quota and the Raft log count this size.
fn plain_put_bytes(key: &[u8], value: &[u8]) -> u64 {
    OPERATION_BYTES + (key.len() + value.len()) as u64
}

/// An upper bound of the space that a put takes in the store. The replaced row is copied to the
/// event log, with its value if the value is shorter than [`APART_BYTES`].
fn stored_put_bytes(key: &[u8], value: &[u8]) -> u64 {
    OPERATION_BYTES + (KEY_COPIES_MAX * key.len() + value.len() + APART_BYTES) as u64
}

fn range_bytes(range: &KeyRange) -> u64 {
    OPERATION_BYTES + (range.start().len() + range.end().map_or(0, Bytes::len)) as u64
}

impl Command {
    /// The bytes that count towards the quota, by etcd's estimate: 256 plus the key and the value
    /// for each put, and 64 for a lease. For a transaction, the larger branch counts.
    pub fn charged_bytes(&self) -> u64 {
        self.sum_over_puts(plain_put_bytes)
    }

    /// The approximate size of the command in memory and in the Raft log. It includes all keys and
    /// values, also in compares and in both branches.
    pub fn entry_bytes(&self) -> u64 {
        match self {
            Self::Put(put) => plain_put_bytes(&put.key, &put.value),
            Self::Follow(follow) => OPERATION_BYTES + follow.bytes() as u64,
            Self::DeleteRange(delete) => range_bytes(&delete.range),
            Self::Txn(txn) => txn.entry_bytes(),
            Self::Auth(change) => OPERATION_BYTES + change.names_and_keys_bytes(),
            Self::Tokens(TokenChange::Renew(hashes)) => {
                OPERATION_BYTES + size_of_val(hashes.as_slice()) as u64
            }
            _ => OPERATION_BYTES,
        }
    }

    /// Bytes that the entry and its puts may take on the disk until history is compacted.
    pub fn disk_bytes(&self) -> u64 {
        self.entry_bytes() + self.sum_over_puts(stored_put_bytes)
    }

    /// Adds up `put_bytes` for the command's puts. A lease grant counts as [`LEASE_GRANT_BYTES`].
    fn sum_over_puts(&self, put_bytes: PutBytes) -> u64 {
        match self {
            Self::Put(put) => put_bytes(&put.key, &put.value),
            Self::Follow(follow) => follow
                .puts()
                .map(|put| put_bytes(&put.key, put.value.as_deref().unwrap_or_default()))
                .sum(),
            Self::Txn(txn) => txn.sum_over_puts(put_bytes),
            Self::LeaseGrant { .. } => LEASE_GRANT_BYTES,
            _ => 0,
        }
    }
}

impl Txn {
    fn entry_bytes(&self) -> u64 {
        let compares = self.compare.iter().map(|compare| match &compare.operand {
            Operand::Value(value) => range_bytes(&compare.range) + value.len() as u64,
            _ => range_bytes(&compare.range),
        });
        let operations =
            self.success.iter().chain(&self.failure).map(|operation| match operation {
                Operation::Put(put) => plain_put_bytes(&put.key, &put.value),
                Operation::Range(read) => range_bytes(&read.range),
                Operation::DeleteRange(delete) => range_bytes(&delete.range),
                Operation::Txn(nested) => OPERATION_BYTES + nested.entry_bytes(),
            });
        compares.chain(operations).sum()
    }

    /// The sum over the puts of the larger branch.
    fn sum_over_puts(&self, put_bytes: PutBytes) -> u64 {
        let branch = |operations: &[Operation]| {
            operations
                .iter()
                .map(|operation| match operation {
                    Operation::Put(put) => put_bytes(&put.key, &put.value),
                    Operation::Txn(nested) => nested.sum_over_puts(put_bytes),
                    Operation::Range(_) | Operation::DeleteRange(_) => 0,
                })
                .sum::<u64>()
        };
        branch(&self.success).max(branch(&self.failure))
    }
}

impl AuthChange {
    /// The bytes of its names and keys.
    fn names_and_keys_bytes(&self) -> u64 {
        match self {
            Self::Enable | Self::Disable | Self::AddRoot { .. } | Self::ResetRoot { .. } => 0,
            Self::AddUser { name, .. }
            | Self::DeleteUser { name }
            | Self::SetPassword { name, .. }
            | Self::AddRole { name }
            | Self::DeleteRole { name } => name.len() as u64,
            Self::GrantRole { user, role } | Self::RevokeRole { user, role } => {
                (user.len() + role.len()) as u64
            }
            Self::Grant { role, permission: Permission { range, .. } }
            | Self::Revoke { role, range } => role.len() as u64 + range_bytes(range),
        }
    }
}
