//! What a caller may do. Each key is compared with each permission; nothing is merged or skipped.

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::auth::Caller;
use metastore_domain::command::{Access, Command, DeleteRange, Operation, Put, Txn};
use metastore_domain::rejection::AuthError;

use super::reads::State;
use super::users::{Auth, ROOT};

impl Auth {
    /// Whether `caller` may run `command` on the keys `state`.
    pub fn check_command(
        &self,
        caller: &Caller,
        command: &Command,
        state: &State,
    ) -> Result<(), AuthError> {
        match command {
            Command::Put(put) => self.check(caller, |it| it.may_put(put, state)),
            Command::DeleteRange(delete) => self.check(caller, |it| it.may_delete(delete)),
            Command::Txn(txn) => self.check(caller, |it| it.may_run(txn, state)),
            Command::LeaseGrant { .. } => self.check(caller, |_| true),
            Command::LeaseRevoke { id, .. } => {
                self.check(caller, |it| it.has_lease(Access::Write, *id, state))
            }
            _ => match self.identify(caller)? {
                None => Ok(()),
                Some(name) if self.users.contains_key(name) => Err(AuthError::Denied),
                Some(_) => Err(AuthError::UserNotFound),
            },
        }
    }

    /// Whether `caller` may read or watch `range`.
    pub fn check_read(&self, caller: &Caller, range: &KeyRange) -> Result<(), AuthError> {
        self.check(caller, |it| it.has_range(Access::Read, range))
    }

    /// Whether `caller` may list the keys of a lease.
    pub fn check_lease_keys(
        &self,
        caller: &Caller,
        lease: i64,
        state: &State,
    ) -> Result<(), AuthError> {
        self.check(caller, |it| it.has_lease(Access::Read, lease, state))
    }

    /// The name of the caller; `None` if it may do everything.
    fn identify<'c>(&self, caller: &'c Caller) -> Result<Option<&'c str>, AuthError> {
        let (name, issued_at) = match caller {
            Caller::User { name, issued_at } if self.is_enabled => (&**name, *issued_at),
            Caller::Anonymous if self.is_enabled => return Err(AuthError::UserEmpty),
            _ => return Ok(None),
        };
        let valid_from = self.users.get(name).map_or(self.revision, |user| user.valid_from);
        if issued_at.is_some_and(|revision| revision < valid_from) {
            return Err(AuthError::OldRevision);
        }
        Ok(Some(name).filter(|name| !self.has_role(name, ROOT)))
    }

    fn check(&self, caller: &Caller, allows: impl Fn(&Rights) -> bool) -> Result<(), AuthError> {
        let Some(name) = self.identify(caller)? else { return Ok(()) };
        let user = self.users.get(name).ok_or(AuthError::Denied)?;
        let granted = user.roles.iter().flat_map(|role| &self.roles[role]);
        let granted = granted
            .map(|((key, end), access)| (*access, KeyRange::from_wire(key.clone(), end.clone())));
        if allows(&Rights(granted.collect())) { Ok(()) } else { Err(AuthError::Denied) }
    }
}

/// The permissions of all roles of one user.
struct Rights(Vec<(Access, KeyRange)>);

impl Rights {
    /// `wanted` is `Read` or `Write`.
    fn has_key(&self, wanted: Access, key: &[u8]) -> bool {
        let mut with_key = self.0.iter().filter(|(_, range)| range.contains(key));
        with_key.any(|(access, _)| [wanted, Access::ReadWrite].contains(access))
    }

    /// The first key without the right is the start of the range, or comes right after a
    /// permission. An empty range needs its start.
    fn has_range(&self, wanted: Access, range: &KeyRange) -> bool {
        let ends = self.0.iter().filter_map(|(_, granted)| match granted.as_single() {
            Some(key) => Some(Bytes::from([key, &b"\0"[..]].concat())),
            None => granted.end().cloned(),
        });
        self.has_key(wanted, range.start())
            && ends.filter(|key| range.contains(key)).all(|key| self.has_key(wanted, &key))
    }

    fn has_lease(&self, wanted: Access, lease: i64, state: &State) -> bool {
        let mut attached = state.values().filter(|kv| lease != 0 && kv.lease == lease);
        attached.all(|kv| self.has_key(wanted, &kv.key))
    }

    fn may_put(&self, put: &Put, state: &State) -> bool {
        self.has_key(Access::Write, &put.key)
            && self.has_lease(Access::Write, put.lease, state)
            && (!put.prev_kv || self.has_key(Access::Read, &put.key))
    }

    fn may_delete(&self, delete: &DeleteRange) -> bool {
        self.has_range(Access::Write, &delete.range)
            && (!delete.prev_kv || self.has_range(Access::Read, &delete.range))
    }

    fn may_run(&self, txn: &Txn, state: &State) -> bool {
        txn.compare.iter().all(|compare| self.has_range(Access::Read, &compare.range))
            && txn.success.iter().chain(&txn.failure).all(|operation| match operation {
                Operation::Range(read) => self.has_range(Access::Read, &read.range),
                Operation::Put(put) => self.may_put(put, state),
                Operation::DeleteRange(delete) => self.may_delete(delete),
                Operation::Txn(nested) => self.may_run(nested, state),
            })
    }
}
