//! Keys, leases and alarms, with a map of all keys for every revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use metastore_domain::Rejection;
use metastore_domain::alarm::{Alarm, AlarmCause, AlarmKind};
use metastore_domain::auth::Caller;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::command::{Command, DeleteRange, Operation, Put, Range, Txn};
use metastore_domain::watch::Spec;
use metastore_messages::mvccpb;
use mvccpb::event::EventType;

use super::reads::{State, branch, inside, select};
use super::users::Auth;
use crate::client::response::{ClientResponse, Found, Kv};

/// One write of one key.
#[derive(Debug, Clone)]
pub struct Change {
    /// The revision, and the position in it.
    pub main: i64,
    pub sub: i64,
    pub key: Bytes,
    /// The new version; `None` for a delete.
    pub written: Option<Kv>,
    /// What was live right before this write, writes of the same transaction included.
    pub replaced: Option<Kv>,
}

/// A store with its history.
#[derive(Debug, Clone)]
pub struct Model {
    /// The state after each revision from `oldest` on; an empty store is at revision 1.
    states: Vec<State>,
    oldest: i64,
    changes: Vec<Change>,
    pub compacted: i64,
    pub leases: BTreeMap<i64, i64>,
    pub alarms: BTreeSet<Alarm>,
    pub auth: Auth,
    removed: BTreeSet<u64>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            states: vec![State::new(), State::new()],
            oldest: 0,
            changes: Vec::new(),
            compacted: -1,
            leases: BTreeMap::new(),
            alarms: BTreeSet::new(),
            auth: Auth::default(),
            removed: BTreeSet::new(),
        }
    }
}

impl Model {
    pub fn revision(&self) -> i64 {
        self.oldest + self.states.len() as i64 - 1
    }

    pub fn now(&self) -> &State {
        self.at(self.revision())
    }

    /// The state right after `revision`.
    pub fn at(&self, revision: i64) -> &State {
        &self.states[usize::try_from(revision - self.oldest).unwrap()]
    }

    /// The oldest revision whose state is known.
    pub fn oldest(&self) -> i64 {
        self.oldest
    }

    /// Another store with the state of `revision`. It has no older history, and no leases,
    /// alarms and users.
    pub fn as_of(&self, revision: i64) -> Self {
        Self { states: vec![self.at(revision).clone()], oldest: revision, ..Self::default() }
    }

    /// Adopts the next revision of a real store, whose watch has delivered these events.
    pub fn follow(&mut self, events: &[mvccpb::Event]) {
        self.write(|pending| events.iter().for_each(|event| pending.follow(event)));
    }

    /// Forgets what was before `revision`, which is not newer than the newest one.
    pub fn forget(&mut self, revision: i64) {
        let states = usize::try_from(revision - self.oldest).unwrap_or(0);
        self.states.drain(..states);
        self.oldest += states as i64;
        let changes = self.changes.partition_point(|change| change.main <= self.oldest);
        self.changes.drain(..changes);
    }

    /// Every write that is not forgotten, in order.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Applies a command if `caller` has the rights for it.
    pub fn apply_as(
        &mut self,
        caller: &Caller,
        command: &Command,
    ) -> Result<ClientResponse, Rejection> {
        self.auth.check_command(caller, command, self.now())?;
        self.apply(command)
    }

    /// Applies a command and returns the response that the client must get.
    pub fn apply(&mut self, command: &Command) -> Result<ClientResponse, Rejection> {
        self.check_alarms(command)?;
        match command {
            Command::Put(put) => {
                self.check_put(put)?;
                Ok(self.write(|pending| pending.put(put)))
            }
            Command::DeleteRange(delete) => Ok(self.write(|pending| pending.delete_range(delete))),
            Command::Txn(txn) => {
                self.check_txn(txn)?;
                Ok(self.write(|pending| pending.txn(txn)))
            }
            Command::Compact { revision } => self.compact(*revision),
            Command::LeaseGrant { id, ttl } => self.grant(*id, *ttl),
            Command::LeaseRevoke { id, limit } => self.revoke(*id, *limit),
            // The model has no clock.
            Command::LeaseCheckpoint(_) => Ok(ClientResponse::LeaseCheckpoint),
            Command::RaiseAlarm { member, kind, cause } => {
                let alarm = Alarm { member: *member, kind: *kind, cause: *cause };
                if !self.removed.contains(member) {
                    self.alarms.insert(alarm);
                }
                Ok(ClientResponse::Alarms(vec![alarm]))
            }
            Command::ClearAlarm { member, kind, cause } => Ok(self.clear(*member, *kind, *cause)),
            Command::PublishMember { .. } => Ok(ClientResponse::PublishMember),
            Command::Auth(change) => Ok(self.auth.change(change).map(|()| ClientResponse::Auth)?),
            Command::Tokens(change) => {
                Ok(self.auth.change_tokens(change).map(|()| ClientResponse::Auth)?)
            }
            // The model is a primary.
            Command::Follow(_) => Err(Rejection::OutOfOrder),
            // The model has no members, and does not check the response to a membership change. An
            // id is removed once.
            Command::ChangeMember(change) => {
                if let MemberChange::Remove { id } = change
                    && self.removed.insert(*id)
                {
                    self.alarms.retain(|alarm| alarm.member != *id);
                }
                Ok(ClientResponse::ChangeMember)
            }
        }
    }

    /// The response to a range outside a transaction.
    pub fn range(&self, query: &Range) -> Result<Found, Rejection> {
        self.check_revision(query.revision)?;
        let at = if query.revision > 0 { query.revision } else { self.revision() };
        Ok(select(self.at(at), query))
    }

    /// The events of the revisions from `from` to `until` that a watch gets.
    pub fn watch(&self, spec: &Spec, from: i64, until: i64) -> Vec<mvccpb::Event> {
        let start = self.changes.partition_point(|change| change.main < from);
        let wanted = |change: &&Change| {
            let is_skipped =
                if change.written.is_some() { spec.skip_puts } else { spec.skip_deletes };
            !is_skipped && spec.range.contains(&change.key)
        };
        self.changes[start..]
            .iter()
            .take_while(|change| change.main <= until)
            .filter(wanted)
            .map(|change| self.event(change, spec.prev_kv))
            .collect()
    }

    fn event(&self, change: &Change, prev_kv: bool) -> mvccpb::Event {
        let key = change.key.clone();
        let mod_revision = change.main;
        let tombstone = Kv { key: key.clone(), mod_revision, ..Kv::default() };
        let is_delete = change.written.is_none();
        let kv = change.written.clone().unwrap_or(tombstone);
        // etcd reads the previous version at the revision before, unless the put created the key.
        let is_create = !is_delete && kv.create_revision == kv.mod_revision;
        let before = self.at(mod_revision - 1).get(&key).cloned();
        mvccpb::Event {
            r#type: i32::from(is_delete),
            kv: Some(kv),
            prev_kv: before.filter(|_| prev_kv && !is_create),
        }
    }

    fn check_alarms(&self, command: &Command) -> Result<(), Rejection> {
        let is_raised = |kind| self.alarms.iter().any(|alarm| alarm.kind == kind);
        let spares_keys = matches!(
            command,
            Command::LeaseCheckpoint(_)
                | Command::RaiseAlarm { .. }
                | Command::ClearAlarm { .. }
                | Command::PublishMember { .. }
                | Command::ChangeMember(_)
                | Command::Auth(_)
                | Command::Tokens(_)
        );
        let grows = match command {
            Command::Put(_) | Command::LeaseGrant { .. } => true,
            Command::Txn(txn) => has_put(txn),
            _ => false,
        };
        if is_raised(AlarmKind::Corrupt) && !spares_keys {
            return Err(Rejection::Corrupt);
        }
        if is_raised(AlarmKind::NoSpace) && grows { Err(Rejection::NoSpace) } else { Ok(()) }
    }

    fn check_put(&self, put: &Put) -> Result<(), Rejection> {
        if put.lease != 0 && self.leases.get(&put.lease).is_none_or(|ttl| *ttl == 0) {
            return Err(Rejection::LeaseNotFound(put.lease));
        }
        let keeps_a_part = put.ignore_value || put.ignore_lease;
        if keeps_a_part && !self.now().contains_key(&put.key) {
            return Err(Rejection::KeyNotFound);
        }
        Ok(())
    }

    fn check_revision(&self, asked: i64) -> Result<(), Rejection> {
        let compacted = self.compacted;
        let current = self.revision();
        if asked > current {
            return Err(Rejection::FutureRevision { asked, current });
        }
        if 0 < asked && asked < current && asked < compacted {
            return Err(Rejection::Compacted { asked, compacted });
        }
        Ok(())
    }

    /// Checks the path that will be taken, whole, before anything is written.
    fn check_txn(&self, txn: &Txn) -> Result<(), Rejection> {
        for operation in branch(self.now(), txn).1 {
            match operation {
                Operation::Range(range)
                    if range.revision < 0 && range.revision < self.compacted =>
                {
                    let asked = range.revision;
                    let compacted = self.compacted;
                    return Err(Rejection::Compacted { asked, compacted });
                }
                Operation::Range(range) => self.check_revision(range.revision)?,
                Operation::Put(put) => self.check_put(put)?,
                Operation::DeleteRange(_) => {}
                Operation::Txn(nested) => self.check_txn(nested)?,
            }
        }
        Ok(())
    }

    fn compact(&mut self, revision: i64) -> Result<ClientResponse, Rejection> {
        let compacted = self.compacted;
        let current = self.revision();
        if revision <= compacted {
            return Err(Rejection::Compacted { asked: revision, compacted });
        }
        if revision > current {
            return Err(Rejection::FutureRevision { asked: revision, current });
        }
        self.compacted = revision;
        Ok(ClientResponse::Compact)
    }

    fn grant(&mut self, id: i64, ttl: i64) -> Result<ClientResponse, Rejection> {
        if self.leases.contains_key(&id) {
            return Err(Rejection::LeaseExists(id));
        }
        self.leases.insert(id, ttl);
        Ok(ClientResponse::LeaseGrant { id, ttl })
    }

    /// Deletes at most `limit` keys of the lease; 0: all. A lease that still has keys then stays,
    /// with a TTL of 0.
    fn revoke(&mut self, id: i64, limit: i64) -> Result<ClientResponse, Rejection> {
        self.leases.remove(&id).ok_or(Rejection::LeaseNotFound(id))?;
        let attached = self.now().values().filter(|kv| kv.lease == id);
        let mut keys: Vec<_> = attached.map(|kv| kv.key.clone()).collect();
        let most = usize::try_from(limit).ok().filter(|most| *most > 0).unwrap_or(usize::MAX);
        if keys.len() > most {
            keys.truncate(most);
            self.leases.insert(id, 0);
        }
        self.write(|pending| keys.iter().for_each(|key| pending.remove(key)));
        Ok(ClientResponse::LeaseRevoke)
    }

    fn clear(&mut self, member: u64, kind: AlarmKind, cause: AlarmCause) -> ClientResponse {
        let matches = |alarm: &Alarm| {
            alarm.member == member
                && alarm.kind == kind
                && (cause == AlarmCause::Operator || alarm.cause == cause)
        };
        let mut cleared: Vec<_> = self.alarms.iter().copied().filter(matches).collect();
        self.alarms.retain(|alarm| !matches(alarm));
        cleared.dedup_by_key(|alarm| (alarm.member, alarm.kind));
        ClientResponse::Alarms(cleared)
    }

    /// All that `rule` writes becomes one revision. If it writes nothing, the revision stays the
    /// same.
    fn write<T>(&mut self, rule: impl FnOnce(&mut PendingWrite<'_>) -> T) -> T {
        let main = self.revision() + 1;
        let state = self.now().clone();
        let mut pending = PendingWrite { model: self, main, state, changes: Vec::new() };
        let result = rule(&mut pending);
        let PendingWrite { state, mut changes, .. } = pending;
        if !changes.is_empty() {
            self.states.push(state);
            self.changes.append(&mut changes);
        }
        result
    }
}

/// A revision while it is written.
struct PendingWrite<'m> {
    /// What was before.
    model: &'m Model,
    main: i64,
    state: State,
    changes: Vec<Change>,
}

impl PendingWrite<'_> {
    fn put(&mut self, put: &Put) -> ClientResponse {
        let old = self.state.get(&put.key).cloned();
        let seen = old.clone().unwrap_or_default();
        let kv = Kv {
            key: put.key.clone(),
            create_revision: if old.is_none() { self.main } else { seen.create_revision },
            mod_revision: self.main,
            version: seen.version + 1,
            value: if put.ignore_value { seen.value } else { put.value.clone() },
            lease: if put.ignore_lease { seen.lease } else { put.lease },
        };
        self.set(kv);
        ClientResponse::Put { previous: old.filter(|_| put.prev_kv) }
    }

    fn follow(&mut self, event: &mvccpb::Event) {
        let kv = event.kv.clone().unwrap();
        match event.r#type() {
            EventType::Put => self.set(kv),
            EventType::Delete => self.remove(&kv.key),
        }
    }

    fn set(&mut self, kv: Kv) {
        let old = self.state.insert(kv.key.clone(), kv.clone());
        self.record(&kv.key.clone(), Some(kv), old);
    }

    fn delete_range(&mut self, delete: &DeleteRange) -> ClientResponse {
        let doomed = inside(&self.state, &delete.range);
        doomed.iter().for_each(|kv| self.remove(&kv.key));
        let deleted = doomed.len() as i64;
        ClientResponse::DeleteRange {
            deleted,
            previous: if delete.prev_kv { doomed } else { Vec::new() },
        }
    }

    fn remove(&mut self, key: &Bytes) {
        let old = self.state.remove(key);
        self.record(key, None, old);
    }

    /// Every compare, nested ones too, looks at the state before the transaction.
    fn txn(&mut self, txn: &Txn) -> ClientResponse {
        let (succeeded, operations) = branch(self.model.now(), txn);
        let results = operations.iter().map(|operation| {
            let response = self.operation(operation);
            (self.model.revision() + i64::from(!self.changes.is_empty()), response)
        });
        ClientResponse::Txn { succeeded, results: results.collect() }
    }

    fn operation(&mut self, operation: &Operation) -> ClientResponse {
        match operation {
            Operation::Range(query) if query.revision > 0 => {
                ClientResponse::Range(select(self.model.at(query.revision), query))
            }
            Operation::Range(query) => ClientResponse::Range(select(&self.state, query)),
            Operation::Put(put) => self.put(put),
            Operation::DeleteRange(delete) => self.delete_range(delete),
            Operation::Txn(nested) => self.txn(nested),
        }
    }

    fn record(&mut self, key: &Bytes, written: Option<Kv>, replaced: Option<Kv>) {
        let sub = self.changes.len() as i64;
        self.changes.push(Change { main: self.main, sub, key: key.clone(), written, replaced });
    }
}

fn has_put(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|operation| match operation {
        Operation::Put(_) => true,
        Operation::Txn(nested) => has_put(nested),
        Operation::Range(_) | Operation::DeleteRange(_) => false,
    })
}
