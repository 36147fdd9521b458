//! Load alone costs no leader and no lease. Nothing fails in these runs, but each job takes time
//! for the rows that it reads and writes, and some meet a cold read or a write stall.

use metastore_core::replica::{Outputs, Role};
use metastore_domain::auth::Caller;
use metastore_domain::command::{Compare, Operand, Operation, Relation, Txn};
use metastore_domain::{Command, Fault, KeyRange};

use super::world::{Cluster, TICK_MS};
use crate::finding::{Finding, Verdict, require};
use crate::workload::{self, Known};

/// Keys of a run. Each stands for thousands, so that a scan of all takes most of a second.
const CROWD: usize = 300;
const ROW_MS: i64 = 3;
const STALL_MS_MAX: i64 = 2500;
const STEPS: usize = 1000;
/// No other client uses this lease.
const LEASE: i64 = 99;
const TTL: i64 = 2;

impl Cluster {
    pub(crate) fn bear_load(&mut self) -> Verdict {
        self.has_faults = false;
        (0..self.nodes.len()).try_for_each(|slot| self.start(slot))?;
        let leader = self.next_leader(None);
        self.ask_operator(leader, Command::LeaseGrant { id: LEASE, ttl: TTL });
        self.elapse_ticks(10)?;
        let term = self.leaders.len();
        let mut renewed_ms = self.now_ms;
        self.is_loaded = true;
        for _ in 0..STEPS {
            let slot = self.rng.below(self.nodes.len());
            match self.rng.below(100) {
                0..30 => {
                    let command = self.heavy_command();
                    self.propose_as(slot, Caller::Member, command);
                }
                30..35 => self.ask_linear_read(slot)?,
                _ => {
                    let by_ms = self.rng.between(1, TICK_MS);
                    self.elapse(by_ms)?;
                }
            }
            let member = self.nodes[leader].member.as_ref().unwrap();
            let leads = member.status.role() == Role::Leader && self.leaders.len() == term;
            require(leads, || "load alone has cost the leader".into())?;
            // As etcd's client: it renews after a third of the TTL, and gives up after all of it.
            if self.now_ms - renewed_ms > 1000 * TTL / 3 && member.leases.may_renew(self.now_ms) {
                let renewed = member.leases.renew(LEASE, self.now_ms);
                require(renewed == Ok(Some(TTL)), || "load alone has ended a lease".into())?;
                self.leases.renewed(LEASE, self.now_ms);
                renewed_ms = self.now_ms;
            }
            if self.now_ms - renewed_ms > 1000 * TTL {
                return Err(Finding("load alone has kept a client from renewing its lease".into()));
            }
        }
        self.is_loaded = false;
        Ok(())
    }

    /// Any command on many keys, or a transaction that compares all of them.
    fn heavy_command(&mut self) -> Command {
        let known = Known { crowd: CROWD, ..self.known() };
        let command = workload::command(&mut self.rng, &known);
        match command {
            Command::Put(put) if self.rng.percent(30) => {
                let operand = Operand::Modified(i64::MAX);
                let compare = Compare { range: KeyRange::all(), relation: Relation::Less, operand };
                let success = vec![Operation::Put(put)];
                Command::Txn(Txn { compare: vec![compare], success, failure: Vec::new() })
            }
            command => command,
        }
    }

    /// Applies committed entries at the member at `slot`. Returns whether a job has ended.
    pub(super) fn apply(&mut self, slot: usize, outputs: &mut Outputs) -> Result<bool, Fault> {
        let Self { nodes, rng, plan, is_loaded, now_ms, .. } = self;
        let member = nodes[slot].member.as_mut().unwrap();
        if !plan.is_loaded() {
            return member.apply(outputs);
        }
        let time_of = |rows| match *is_loaded {
            true if rng.percent(3) => rows * ROW_MS + rng.between(0, STALL_MS_MAX),
            true => rows * ROW_MS,
            false => 0,
        };
        member.apply_in_time((*plan, *now_ms), time_of, outputs)
    }
}
