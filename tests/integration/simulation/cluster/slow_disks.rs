//! Disks that stay slow, at any members. Writes go on, and the leader and the leases stay. If an
//! election is needed, it completes, whatever has caused it.

use metastore_core::api::etcd::convert;
use metastore_core::replica::{Input, Role};
use metastore_domain::Command;
use metastore_domain::cluster::membership::MemberChange;
use metastore_tests::client::requests::put;

use super::world::Cluster;
use crate::finding::{Finding, Verdict, require};

const SYNC_MS_MAX: i64 = 2000;
/// The longest time without a write: under one leader, and with an election.
const WRITE_MS: i64 = 7000;
const ELECTION_MS: i64 = 20_000;
const STEADY_MS: i64 = 15_000;
const LEASE: i64 = 99;
const TTL: i64 = 10;

impl Cluster {
    pub(crate) fn bear_slow_disks(&mut self) -> Verdict {
        self.has_faults = false;
        self.start_all()?;
        let leader = self.next_leader(None);
        self.ask_operator(leader, Command::LeaseGrant { id: LEASE, ttl: TTL });
        self.elapse_ticks(5)?;
        let terms = self.leaders.len();
        self.slow_down()?;
        if !self.has_far_faster_majority(leader) {
            self.keep_leader(leader, terms)?;
        }
        self.write_within(ELECTION_MS)?;
        self.cause_election()?;
        self.write_within(ELECTION_MS)?;
        self.nodes.iter().for_each(|node| node.machine.latency.lock().sync_ms = 0);
        Ok(())
    }

    fn start_all(&mut self) -> Verdict {
        (0..self.nodes.len()).try_for_each(|slot| self.start(slot).and_then(|()| self.work()))
    }

    /// The disks become slow one after the other, while clients write.
    fn slow_down(&mut self) -> Verdict {
        let shared_ms = self.rng.between(0, SYNC_MS_MAX);
        for slot in 0..self.nodes.len() {
            let own_ms = self.rng.between(0, SYNC_MS_MAX);
            let sync_ms = *self.rng.pick(&[0, own_ms, own_ms, shared_ms, shared_ms, SYNC_MS_MAX]);
            self.trace.line(format!("{slot} takes {sync_ms} ms for a sync"));
            self.nodes[slot].machine.latency.lock().sync_ms = sync_ms;
            self.put_at(slot, "load");
            (0..4).try_for_each(|_| self.work())?;
        }
        Ok(())
    }

    fn has_far_faster_majority(&self, leader: usize) -> bool {
        let sync_ms = |slot: usize| self.nodes[slot].machine.latency.lock().sync_ms;
        let faster = (0..self.nodes.len()).filter(|slot| 2 * sync_ms(*slot) < sync_ms(leader));
        sync_ms(leader) > 800 && 2 * faster.count() > self.nodes.len()
    }

    /// `terms` is the number of terms that have had a leader.
    fn keep_leader(&mut self, leader: usize, terms: usize) -> Verdict {
        let until_ms = self.now_ms + STEADY_MS;
        let mut limit_ms = WRITE_MS;
        while self.now_ms < until_ms {
            self.write_within(std::mem::replace(&mut limit_ms, WRITE_MS))?;
            let leads = self.leader() == Some(leader) && self.leaders.len() == terms;
            require(leads, || "slow disks have cost the leader".into())?;
            let node = &self.nodes[leader];
            let leases = &node.member.as_ref().unwrap().leases;
            let is_alive =
                leases.may_renew(self.now_ms) && leases.renew(LEASE, self.now_ms) == Ok(Some(TTL));
            require(is_alive, || "slow disks have cost a lease".into())?;
            self.leases.renewed(LEASE, self.now_ms);
            if self.rng.percent(10) {
                self.repeat_peer_url(leader);
                // The sync of the commit index may have to wait for the one before it.
                limit_ms += 2 * SYNC_MS_MAX;
            }
        }
        Ok(())
    }

    /// A change of members without effect. Each member syncs its commit index before it applies it.
    pub(super) fn repeat_peer_url(&mut self, leader: usize) {
        let node = &self.nodes[leader];
        let update = MemberChange::Update { id: node.id, peer_urls: vec![node.url.clone()] };
        self.ask_operator(leader, Command::ChangeMember(update));
    }

    fn cause_election(&mut self) -> Verdict {
        let Some(leader) = self.leader() else { return Ok(()) };
        let count = self.nodes.len();
        let other = (leader + 1 + self.rng.below(count - 1)) % count;
        let cause = self.rng.below(7);
        self.trace.line(format!("cause {cause} at {} ms, for {leader} and {other}", self.now_ms));
        match cause {
            0 => self.cut_off(leader, &[leader]),
            1 => self.nodes[leader].paused_until = self.now_ms + self.rng.between(1000, 6000),
            2 => {
                // The leader may not know yet that the disks are slow.
                let repeats = *self.rng.pick(&[0, 8]);
                self.nodes[leader].give(Input::Transfer { to: self.nodes[other].id, repeats });
            }
            3 => self.nodes[leader].machine.log.hold_syncs(true),
            4 => {
                (0..count).try_for_each(|slot| self.crash(slot))?;
                self.start_all()?;
            }
            5 if count > 3 => [leader, other].into_iter().try_for_each(|slot| self.crash(slot))?,
            _ => self.crash(leader)?,
        }
        Ok(())
    }

    /// Puts a new key at all members, again after each second, until it is applied.
    fn write_within(&mut self, limit_ms: i64) -> Verdict {
        let since_ms = self.now_ms;
        let key = format!("written at {since_ms}");
        let mut compared = self.history.applied;
        let mut due_ms = since_ms;
        while self.now_ms - since_ms <= limit_ms {
            if self.now_ms >= due_ms {
                due_ms += 1000;
                (0..self.nodes.len()).for_each(|slot| self.put_at(slot, &key));
            }
            self.work()?;
            let has_key = |data: &[u8]| data.windows(key.len()).any(|part| part == key.as_bytes());
            if self.applied.lock().range(compared + 1..).any(|(_, entry)| has_key(&entry.data)) {
                return Ok(());
            }
            compared = self.history.applied;
        }
        Err(Finding(format!("no write within {limit_ms} ms: {}", self.what_is_missing())))
    }

    fn put_at(&mut self, slot: usize, key: &str) {
        self.ask_operator(slot, Command::Put(convert::put(put(key, "1"))));
    }

    /// Short steps keep the members from ticking at the same moment.
    fn work(&mut self) -> Verdict {
        let by_ms = self.rng.between(1, 15);
        let before = self.roles();
        self.elapse(by_ms)?;
        let roles = self.roles();
        if roles != before {
            self.trace.line(format!("at {} ms the roles and terms are {roles:?}", self.now_ms));
        }
        Ok(())
    }

    fn roles(&self) -> Vec<Option<(Role, u64)>> {
        let members = self.nodes.iter().map(|node| node.member.as_ref());
        members.map(|member| Some((member?.status.role(), member?.status.term()))).collect()
    }
}
