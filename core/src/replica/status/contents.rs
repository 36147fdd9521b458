//! The part of `MemberStatus` that describes the contents of the store: the numbers of keys and
//! bytes, the alarms, the members, the users and the time marks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::Guard;
use metastore_domain::Machine;
use metastore_domain::alarm::{Alarm, AlarmKind};
use metastore_domain::auth::{Auth, Tables};
use metastore_domain::cluster::member::Member;
use metastore_domain::machine::marks::Mark;
use metastore_domain::role::Standby;

use super::MemberStatus;

/// The size of a store without keys, as clients see it.
const EMPTY_BYTES: i64 = 4096;

impl MemberStatus {
    pub fn keys(&self) -> i64 {
        self.contents.keys.load(Ordering::Relaxed)
    }

    /// Bytes of live rows and of history that can be read.
    pub fn logical_bytes(&self) -> i64 {
        self.contents.logical_bytes.load(Ordering::Relaxed)
    }

    /// The size that is reported to clients. It is never 0, because etcdctl divides by it.
    pub fn size_bytes(&self) -> i64 {
        self.logical_bytes().max(EMPTY_BYTES)
    }

    /// Whether the disk has space for the history that deleting all keys would write. If so, the
    /// space that an individual delete needs is not computed.
    pub fn has_space_to_delete_all(&self) -> bool {
        self.space.can_delete_and_rewrite(self.contents.delete_all_bytes.load(Ordering::Relaxed))
    }

    /// Bytes of history that can be read.
    pub fn kept_history_bytes(&self) -> i64 {
        self.contents.kept_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of all history that was ever compacted.
    pub fn compacted_history_bytes(&self) -> i64 {
        self.contents.compacted_bytes.load(Ordering::Relaxed)
    }

    pub fn alarms(&self) -> Vec<Alarm> {
        self.state().alarms.clone()
    }

    pub fn has_alarms(&self) -> bool {
        !self.state().alarms.is_empty()
    }

    pub fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.state().alarms.iter().any(|alarm| alarm.kind == kind)
    }

    pub fn is_standby(&self) -> bool {
        self.state().standby.is_some()
    }

    pub fn standby(&self) -> Option<Standby> {
        self.state().standby
    }

    pub fn members(&self) -> Arc<Vec<Member>> {
        Arc::clone(&self.state().members)
    }

    /// The name of a member; empty if it is not listed, or has not started.
    pub fn name_of(&self, id: u64) -> String {
        let members = self.members();
        let member = members.iter().find(|member| member.id == id);
        member.map(|member| member.name.clone()).unwrap_or_default()
    }

    /// The time marks, oldest first. Each is a pair of a time on the store's own clock (the steady
    /// time), and the revision that was the newest at that time.
    pub fn marks(&self) -> Arc<Vec<Mark>> {
        Arc::clone(&self.contents.lists.lock().marks)
    }

    /// The users and roles. They are published before the keys of the same write, so they are never
    /// older than the keys that can be read.
    pub fn auth(&self) -> Guard<Arc<Tables>> {
        self.contents.auth.load()
    }

    /// The number of stored auth tokens, which etcd calls "simple" tokens.
    pub fn tokens(&self) -> usize {
        self.contents.simple_tokens.load(Ordering::Relaxed)
    }

    /// The size of those tokens, as their limit counts it.
    pub fn token_bytes(&self) -> usize {
        self.contents.simple_token_bytes.load(Ordering::Relaxed)
    }

    pub(in crate::replica) fn set_auth(&self, auth: &Auth) {
        if !Arc::ptr_eq(&self.auth(), &auth.tables) {
            self.contents.auth.store(Arc::clone(&auth.tables));
            self.notify();
        }
        self.contents.simple_tokens.store(auth.tokens.count(), Ordering::Relaxed);
        self.contents.simple_token_bytes.store(auth.tokens.bytes(), Ordering::Relaxed);
    }

    /// Publishes the totals, feature level, role, alarms, members and time marks of the state
    /// machine.
    pub(in crate::replica) fn set_machine(&self, machine: &Machine) {
        let totals = &machine.totals;
        let contents = &self.contents;
        contents.keys.store(totals.live_rows, Ordering::Relaxed);
        contents.logical_bytes.store(totals.logical_bytes(), Ordering::Relaxed);
        contents.delete_all_bytes.store(totals.end_bytes, Ordering::Relaxed);
        // `dead` is all history that was ever written, and `forgotten` is its compacted part.
        contents.kept_bytes.store(totals.dead.bytes - totals.forgotten.bytes, Ordering::Relaxed);
        contents.compacted_bytes.store(totals.forgotten.bytes, Ordering::Relaxed);
        contents.lists.lock().marks = machine.marks.shared();
        self.update(|state| {
            state.standby = machine.standby;
            state.take_over = machine.take_over;
            state.hand_over = machine.hand_over;
            machine.alarms.all().clone_into(&mut state.alarms);
            let members = &machine.membership.members;
            if !state.members.iter().eq(members.values()) {
                state.members = Arc::new(members.values().cloned().collect());
                state.removed = Arc::new(machine.membership.removed.clone());
            }
        });
    }
}
