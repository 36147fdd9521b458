//! No lease ends early, whichever member leads. Clients renew them.

use std::collections::BTreeSet;

use metastore_core::replica::write::proposer::{THREADS_MAX, thread_of};
use metastore_domain::Command;
use metastore_tests::checkers::leases::Leases as Deadlines;

use crate::checkers::history::Decided;
use crate::finding::{Verdict, require};

#[derive(Default)]
pub(crate) struct Leases {
    deadlines: Deadlines,
    expired: BTreeSet<i64>,
}

impl Leases {
    /// The first member has applied an entry.
    pub(crate) fn decided(&mut self, decided: &Decided, now_ms: i64) -> Verdict {
        let proposal = &decided.proposal;
        match proposal.command {
            Command::LeaseGrant { id, ttl } if decided.result.is_ok() => {
                self.expired.remove(&id);
                self.deadlines.granted(id, ttl, now_ms);
                Ok(())
            }
            Command::LeaseRevoke { id, .. } if decided.result.is_ok() => {
                if thread_of(proposal.id.counter) == THREADS_MAX {
                    self.expired.insert(id);
                    return self.deadlines.expired(id, now_ms);
                }
                self.deadlines.revoked(id);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// No member may acknowledge the renewal of a lease that has expired at another member.
    pub(crate) fn check_not_expired(&self, id: i64, now_ms: i64) -> Verdict {
        require(!self.expired.contains(&id), || {
            format!("lease {id} is renewed at {now_ms}, after it has expired")
        })
    }

    /// A leader has told a client that the lease has its full time again.
    pub(crate) fn renewed(&mut self, id: i64, now_ms: i64) {
        self.deadlines.renewed(id, now_ms);
    }
}
