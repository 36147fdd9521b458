//! No lease ends early, whichever member leads. Clients renew them.

use std::collections::BTreeMap;

use metastore_core::domain::Command;
use metastore_core::replica::write::proposer::{THREADS_MAX, thread_of};
use metastore_tests::checkers::leases::Leases as Deadlines;

use crate::checkers::history::Decided;
use crate::finding::Verdict;

/// A revocation names only the id of the lease. If the id is granted again before the revocation is
/// applied, the new lease ends. So ends within this steady time after a grant are not checked.
const RACE_MS: i64 = 300;

#[derive(Default)]
pub(crate) struct Leases {
    deadlines: Deadlines,
    /// In steady time.
    granted_at: BTreeMap<i64, i64>,
}

impl Leases {
    /// The first member has applied an entry.
    pub(crate) fn decided(&mut self, decided: &Decided, now_ms: i64, steady_ms: i64) -> Verdict {
        let proposal = &decided.proposal;
        match proposal.command {
            Command::LeaseGrant { id, ttl } if decided.result.is_ok() => {
                self.deadlines.granted(id, ttl, now_ms);
                self.granted_at.insert(id, steady_ms);
                Ok(())
            }
            Command::LeaseRevoke { id, .. } if decided.result.is_ok() => {
                let by_itself = thread_of(proposal.id.counter) == THREADS_MAX;
                let granted_at = self.granted_at.remove(&id);
                let is_raced = granted_at.is_some_and(|at| proposal.proposed_at <= at + RACE_MS);
                if by_itself && !is_raced {
                    return self.deadlines.expired(id, now_ms);
                }
                self.deadlines.revoked(id);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// A leader has told a client that the lease has its full time again.
    pub(crate) fn renewed(&mut self, id: i64, now_ms: i64) {
        self.deadlines.renewed(id, now_ms);
    }
}
