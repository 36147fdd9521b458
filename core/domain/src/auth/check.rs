//! Whether a caller has the rights that a request needs.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::caller::Caller;
use super::intervals::Intervals;
use super::needs::{Need, Needs};
use super::tables::{Account, Tables};
use crate::Fault;
use crate::command::Access;
use crate::rejection::AuthError;

/// Takes a lease id and a start key, and reads from the store the first key of that lease that is
/// not less than the start key.
type FirstKey<'f> = &'f dyn Fn(i64, &[u8]) -> Result<Option<Bytes>, Fault>;

impl Tables {
    /// Decides whether `caller` may make `request`. The inner result is the decision. The outer
    /// result is an error only if `first_key` fails to read the store.
    pub fn check(
        &self,
        caller: &Caller,
        request: &(impl Needs + ?Sized),
        first_key: FirstKey<'_>,
    ) -> Result<Result<(), AuthError>, Fault> {
        if !self.is_enabled() {
            return Ok(Ok(()));
        }
        let name = match caller {
            Caller::Member => return Ok(Ok(())),
            Caller::Anonymous => return Ok(Err(AuthError::UserEmpty)),
            Caller::User { name, .. } => name,
        };
        let account = self.account(name);
        if self.is_token_outdated(caller, account) {
            return Ok(Err(AuthError::OldRevision));
        }
        if account.is_some_and(|account| account.is_root) {
            return Ok(Ok(()));
        }
        let mut needs = Vec::new();
        request.needs(&mut needs);
        let Some(account) = account else {
            // As in etcd, only administrative RPCs reveal that the user does not exist.
            let is_for_root = matches!(
                needs.first(),
                Some(Need::Root | Need::RootOrUser(_) | Need::RootOrRole(_))
            );
            return Ok(Err(if is_for_root { AuthError::UserNotFound } else { AuthError::Denied }));
        };
        let is_allowed = account.has_all(name, &needs, first_key)?;
        Ok(if is_allowed { Ok(()) } else { Err(AuthError::Denied) })
    }

    /// Whether the caller's token was issued before the user's last password change, the user's
    /// removal, or the last AuthDisable.
    pub fn is_outdated(&self, caller: &Caller) -> bool {
        caller
            .as_client()
            .is_some_and(|(name, _)| self.is_token_outdated(caller, self.account(name)))
    }

    /// Whether nothing that affects the user `name` has changed since the `earlier` tables. If so,
    /// every range check that passed for that user still passes.
    pub fn is_same_for(&self, name: &str, earlier: &Self) -> bool {
        // A change that affects a user allocates a new `Account`, so comparing addresses suffices.
        let account_address = |tables: &Self| tables.account(name).map(std::ptr::from_ref);
        self.is_enabled() == earlier.is_enabled()
            && self.switch().disabled_at == earlier.switch().disabled_at
            && account_address(self) == account_address(earlier)
    }

    fn is_token_outdated(&self, caller: &Caller, account: Option<&Account>) -> bool {
        let Caller::User { issued_at: Some(issued_at), .. } = caller else { return false };
        // If the user does not exist, any change of users or roles may have been its removal.
        let auth_revision = self.switch().revision;
        let password_set_at = account.map_or(auth_revision, |account| account.user.since);
        *issued_at < password_set_at.max(self.switch().disabled_at)
    }
}

impl Account {
    /// Whether this account, which belongs to the user `name` and is not root, satisfies all
    /// `needs`. Depending on the access, a key must be in the account's set of readable keys, in
    /// its set of writable keys, or in both.
    fn has_all(
        &self,
        name: &str,
        needs: &[Need<'_>],
        first_key: FirstKey<'_>,
    ) -> Result<bool, Fault> {
        // Leases are collected here and checked last, once each, because their keys must be read
        // from the store.
        let mut leases = BTreeSet::<(Access, i64)>::new();
        for need in needs {
            let is_satisfied = match *need {
                Need::User => true,
                Need::Key(access, key) => self.key_sets(access).all(|set| set.find(key).is_some()),
                Need::Range(access, range) => self.key_sets(access).all(|set| set.covers(range)),
                Need::Lease(access, id) => {
                    leases.insert((access, id));
                    continue;
                }
                Need::Root => false,
                Need::RootOrUser(user) => user == name,
                Need::RootOrRole(role) => self.user.roles.contains(role),
            };
            if !is_satisfied {
                return Ok(false);
            }
        }
        for (access, id) in leases {
            for set in self.key_sets(access) {
                if !covers_lease_keys(set, id, first_key)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// Whether every key of the lease is in `set`. After each key, the search skips to the end of the
/// interval that contains the key, so a lease with a million keys under one permission takes two
/// reads.
fn covers_lease_keys(set: &Intervals, lease: i64, first_key: FirstKey<'_>) -> Result<bool, Fault> {
    if set.covers_all() {
        return Ok(true);
    }
    // This becomes `None` after an interval without an end, which covers all remaining keys.
    let mut from: Option<&[u8]> = Some(&[]);
    while let Some(start) = from
        && let Some(key) = first_key(lease, start)?
    {
        let Some(interval) = set.find(&key) else { return Ok(false) };
        from = interval.end.as_deref();
    }
    Ok(true)
}
