//! The rights that a request needs. No `match` here has a wildcard arm, and no pattern leaves
//! fields out: a new command, operation or option does not compile until it names its rights.

use crate::KeyRange;
use crate::command::{Access, Command, DeleteRange, Operation, Put, Txn};

/// One right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'r> {
    /// Any user that exists.
    User,
    Key(Access, &'r [u8]),
    Range(Access, &'r KeyRange),
    /// Each key that is attached to this lease.
    Lease(Access, i64),
    /// The role root.
    Root,
    /// The role root, or being this user.
    RootOrUser(&'r str),
    /// The role root, or this role.
    RootOrRole(&'r str),
}

/// A request. Each needs a user, and the rights that it adds to `all`.
pub trait Needs {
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

/// A write that returns what it replaces also reads.
fn writing(prev_kv: bool) -> Access {
    if prev_kv { Access::ReadWrite } else { Access::Write }
}

impl Needs for Put {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        let Self { key, value: _, lease, prev_kv, ignore_value: _, ignore_lease: _ } = self;
        all.push(Need::Key(writing(*prev_kv), key));
        // A foreign key on a lease would keep its owner from renewing or revoking the lease.
        if *lease != 0 {
            all.push(Need::Lease(Access::Write, *lease));
        }
    }
}

impl Needs for DeleteRange {
    fn needs<'r>(&'r self, all: &mut Vec<Need<'r>>) {
        let Self { range, prev_kv } = self;
        all.push(Need::Range(writing(*prev_kv), range));
    }
}

/// Both branches count, whichever runs: a refusal must not tell how a compare came out.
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
