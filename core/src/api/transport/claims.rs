//! Keeps the latest *claim* for each member id: the peer URLs and the process id that a caller on
//! the peer port has stated in its handshake. The rules in `domain/src/cluster/links/` use the
//! claims to decide which URLs this member dials.

use std::collections::BTreeMap;

use metastore_domain::cluster::links::Claim;

/// At most this many claims are kept for ids that are not in the member list.
const UNKNOWN_MAX: usize = 8;
/// How long a claim is kept after its last call has ended. This member may need several attempts to
/// connect back to the caller.
const KEPT_MS: i64 = 30_000;

#[derive(Debug)]
struct Caller {
    claim: Claim,
    /// Whether the caller's id is in the member list.
    is_in_member_list: bool,
    /// The number of open calls with this id.
    calls: usize,
    /// When the last call ended, on the monotonic clock.
    ended_at: i64,
}

#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<u64, Caller>);

impl Claims {
    /// Records the handshake of a call. Returns false if there is no space for an unknown caller.
    pub(super) fn begin(&mut self, id: u64, claim: Claim, is_in_member_list: bool) -> bool {
        let unknown = self.0.iter().filter(|(other, it)| **other != id && !it.is_in_member_list);
        if !is_in_member_list && unknown.count() >= UNKNOWN_MAX {
            return false;
        }
        let calls = self.0.get(&id).map_or(0, |it| it.calls) + 1;
        self.0.insert(id, Caller { claim, is_in_member_list, calls, ended_at: 0 });
        true
    }

    pub(super) fn end(&mut self, id: u64, now_ms: i64) {
        if let Some(caller) = self.0.get_mut(&id) {
            caller.calls = caller.calls.saturating_sub(1);
            caller.ended_at = now_ms;
        }
    }

    /// Forgets the callers that are gone. Returns whether there were any.
    pub(super) fn expire(&mut self, now_ms: i64) -> bool {
        let before = self.0.len();
        self.0.retain(|_, it| it.calls > 0 || now_ms - it.ended_at < KEPT_MS);
        self.0.len() < before
    }

    pub(super) fn all(&self) -> BTreeMap<u64, Claim> {
        self.0.iter().map(|(id, it)| (*id, it.claim.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_few_callers_may_be_unknown_and_they_are_forgotten_after_their_calls() {
        let mut claims = Claims::default();
        let kept = (1..100).filter(|id| claims.begin(*id, Claim::default(), false)).count();
        assert_eq!(kept, UNKNOWN_MAX);
        assert!(claims.begin(100, Claim::default(), true));
        claims.end(1, 5);
        assert!(!claims.expire(KEPT_MS));
        assert!(claims.expire(5 + KEPT_MS));
        assert!(claims.begin(99, Claim::default(), false));
    }
}
