//! An acknowledged renewal is honoured. A client renews its lease only at the leader, for as long
//! as that member acknowledges it. Meanwhile the leader is paused, is cut off, or transfers the
//! leadership. The successor must not end the lease before a TTL has passed since the last renewal.

use metastore_core::replica::Input;
use metastore_domain::Command;

use super::world::Cluster;
use crate::finding::{Verdict, require};
use crate::run::Plan;

const TTL: i64 = 2;
/// No other client uses these leases. Each round has its own.
const LEASES: [i64; 3] = [97, 98, 99];
/// The delays of a packet in one direction. The longest is a quarter of the election timeout.
const DISTANCES_MS: [i64; 4] = [0, 0, 50, 250];
/// Within this time after the last fault, a leader is elected and confirmed.
const SETTLING_TICKS: usize = 60;
/// This time is enough for an election and for the expiry of the lease.
const FAULT_MS: i64 = 8000;

/// The client of one round.
#[derive(Clone, Copy)]
struct Holder {
    lease: i64,
    /// The slot of the only member that the client reaches.
    leader: usize,
    /// The leader is paused for this long after each step.
    pause_ms: i64,
}

impl Cluster {
    pub(crate) fn renew_through_faults(&mut self) -> Verdict {
        self.has_faults = false;
        (0..self.nodes.len()).try_for_each(|slot| self.start(slot))?;
        self.next_leader(None);
        self.distance_ms = *self.rng.pick(&DISTANCES_MS);
        for lease in LEASES {
            self.elapse_ticks(SETTLING_TICKS)?;
            let leader = self.next_leader(None);
            self.elapse_ticks(20)?;
            self.ask_operator(leader, Command::LeaseGrant { id: lease, ttl: TTL });
            let holder = Holder { lease, leader, pause_ms: 0 };
            // The long steps before this have delayed the confirmations.
            self.renew_for(holder, 1000)?;
            let refusals = self.renew_for(holder, 1000)?;
            require(refusals == 0, || "a leader without a fault does not renew leases".into())?;
            self.disturb(holder)?;
            self.network.heal();
        }
        self.distance_ms = 0;
        Ok(())
    }

    fn disturb(&mut self, mut holder: Holder) -> Verdict {
        let leader = holder.leader;
        let count = self.nodes.len();
        let successor = (leader + 1 + self.rng.below(count - 1)) % count;
        let repeats = *self.rng.pick(&[0, 0, 1]);
        let transfer = Input::Transfer { to: self.nodes[successor].id, repeats };
        if self.rng.percent(50) {
            // Short pauses stretch every timeout that is counted in ticks.
            holder.pause_ms = *self.rng.pick(&[150, 250, 300, 600]);
        }
        let before_ms = self.rng.between(0, 1500);
        self.renew_for(holder, before_ms)?;
        let fault = self.rng.below(4);
        self.trace.line(format!("fault {fault} at {} ms, for {leader}", self.now_ms));
        match fault {
            0 => self.cut_off(leader, &[leader]),
            1 => {
                // The transfer succeeds, and the leader aborts it because it does not hear of that.
                self.deafen(leader);
                self.nodes[leader].give(transfer);
            }
            2 => {
                // The request to campaign may arrive after the transfer has been aborted, and after
                // the other voters have confirmed the leader again.
                self.network.cut((leader, successor));
                self.nodes[leader].give(transfer);
                let late_ms = self.rng.between(800, 2000);
                self.renew_for(holder, late_ms)?;
                self.network.heal();
                self.deafen(leader);
            }
            _ => {
                self.cut_off(leader, &[leader]);
                self.nodes[leader].paused_until = self.now_ms + self.rng.between(500, 6000);
            }
        }
        self.renew_for(holder, FAULT_MS).map(drop)
    }

    /// The member at `slot` hears nothing, and the others still hear it.
    fn deafen(&mut self, slot: usize) {
        (0..self.nodes.len()).for_each(|other| self.network.cut((other, slot)));
    }

    /// Lets `span_ms` pass, and renews the lease in every step. Returns how often the member
    /// refused.
    fn renew_for(&mut self, holder: Holder, span_ms: i64) -> Verdict<usize> {
        let until_ms = self.now_ms + span_ms;
        let mut refusals = 0;
        while self.now_ms < until_ms {
            let by_ms = self.rng.between(1, 30);
            // A serving thread may run before the consensus thread when a pause ends.
            self.now_ms += by_ms;
            let runs = self.nodes[holder.leader].runs_at(self.now_ms);
            if runs {
                self.try_renewal(holder)?;
            }
            self.elapse(0)?;
            if runs {
                refusals += usize::from(!self.try_renewal(holder)?);
                self.nodes[holder.leader].paused_until = self.now_ms + holder.pause_ms;
            }
        }
        Ok(refusals)
    }

    /// Returns whether the member has the right to renew leases.
    fn try_renewal(&mut self, Holder { lease, leader, .. }: Holder) -> Verdict<bool> {
        let leases = &self.nodes[leader].member.as_ref().unwrap().leases;
        let has_right = match self.plan {
            Plan::RenewWhileLeading => leases.is_kept_here(),
            _ => leases.may_renew(self.now_ms),
        };
        if has_right && leases.renew(lease, self.now_ms) == Ok(Some(TTL)) {
            self.leases.check_not_expired(lease, self.now_ms)?;
            self.leases.renewed(lease, self.now_ms);
        }
        Ok(has_right)
    }
}
