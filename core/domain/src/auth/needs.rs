//! The rights that a request needs. No `match` here has a wildcard arm, and a pattern leaves fields
//! out only if the command needs the role root anyway. A new command, operation or option therefore
//! does not compile until it names its rights.

use crate::KeyRange;
use crate::command::{Access, Command, DeleteRange, Operation, Put, Txn};

/// One right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'r> {
    /// The caller must be an existing user.
    User,
    Key(Access, &'r [u8]),
    Range(Access, &'r KeyRange),
    /// The caller needs this access to every key that is attached to this lease.
    Lease(Access, i64),
    /// The caller must have the role root.
    Root,
    /// The caller must have the role root, or be this user.
    RootOrUser(&'r str),
    /// The caller must have the role root, or this role.
    RootOrRole(&'r str),
}

/// A request that is subject to authorization. Every request needs an existing user.
pub trait Needs {
    /// Appends the rights that this request needs to `all`.
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>);
}

impl Needs for Need<'_> {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        all.push(*self);
    }
}

impl Needs for Command {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        match self {
            Self::Put(put) => put.needs(all),
            Self::DeleteRange(delete) => delete.needs(all),
            Self::Txn(txn) => txn.needs(all),
            Self::LeaseGrant { id: _, ttl: _ } => all.push(Need::User),
            Self::LeaseRevoke { id, limit: _ } => all.push(Need::Lease(Access::Write, *id)),
            Self::Compact { .. }
            | Self::LeaseCheckpoint(_)
            | Self::RaiseAlarm { .. }
            | Self::ClearAlarm { .. }
            | Self::PublishMember { .. }
            | Self::ChangeMember(_)
            | Self::Auth(_)
            | Self::Follow(_)
            | Self::Tokens(_) => all.push(Need::Root),
        }
    }
}

/// The access that a write needs. A write that returns the previous value also needs read access.
fn write_access(prev_kv: bool) -> Access {
    if prev_kv { Access::ReadWrite } else { Access::Write }
}

impl Needs for Put {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        let Self { key, value: _, lease, prev_kv, ignore_value: _, ignore_lease: _ } = self;
        all.push(Need::Key(write_access(*prev_kv), key));
        // Attaching a key requires write access to the lease's other keys. Otherwise any user could
        // attach a key that the lease's owner may not write, and the owner could then neither renew
        // nor revoke the lease.
        if *lease != 0 {
            all.push(Need::Lease(Access::Write, *lease));
        }
    }
}

impl Needs for DeleteRange {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        let Self { range, prev_kv } = self;
        all.push(Need::Range(write_access(*prev_kv), range));
    }
}

/// A transaction needs the rights of both branches, so that a refusal does not reveal the result of
/// a compare.
impl Needs for Txn {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        let Self { compare, success, failure } = self;
        all.extend(compare.iter().map(|it| Need::Range(Access::Read, &it.range)));
        for operation in success.iter().chain(failure) {
            match operation {
                Operation::Range(read) => all.push(Need::Range(Access::Read, &read.range)),
                Operation::Put(put) => put.needs(all),
                Operation::DeleteRange(delete) => delete.needs(all),
                Operation::Txn(nested) => nested.needs(all),
            }
        }
    }
}
