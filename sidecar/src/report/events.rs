//! The recent events of a member: elections, leadership transfers, alarms, calls that a quota or a
//! rate limit refused, backups and restarts. The sidecar detects them by comparing each state with
//! the previous one, and keeps them only in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use metastore_messages::admin::{
    Consensus, ObserveResponse, Phase, PrefixQuota, Process, TransferReason,
};
use metastore_messages::words::{self, counted};
use tokio::time::Instant;

use crate::backup::state::{BackupState, BackupStep};
use crate::health::response::{alarm_name, phase};

/// How many events of each kind are kept. The limit is per kind, so that a flood of refusals cannot
/// push out an election.
const EVENTS_MAX: usize = 4;
/// Refusals by one quota or limit are one event until they pause for this long.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Election,
    Transfer,
    Alarm,
    Refusal,
    Backup,
    Restart,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: Instant,
    pub kind: EventKind,
    pub is_trouble: bool,
    /// The text of the event. For a refusal, it only names the quota or the rate limit.
    subject: String,
    /// For a refusal, the number of refused calls; otherwise 0.
    refused_calls: u64,
}

/// The recorded events in `list`, and in the other fields the previous state, with which the next
/// state is compared.
#[derive(Clone, Debug, Default)]
pub struct Events {
    /// Oldest first.
    list: Vec<Event>,
    boot_id: u64,
    leader: Option<Leader>,
    transfer_id: Option<u64>,
    alarms: BTreeSet<&'static str>,
    /// Core's count of refused calls for each quota and rate limit. It is `None` until the first
    /// response, whose counts are only a baseline, because those refusals may be old.
    refusal_totals: Option<BTreeMap<String, u64>>,
    /// The subjects of the quotas' events.
    quotas: BTreeSet<String>,
    /// The wall-clock time of the newest backup.
    newest_backup_ms: Option<i64>,
    failing_steps: BTreeSet<BackupStep>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leader {
    term: u64,
    id: u64,
}

impl EventKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Election => "election",
            Self::Transfer => "transfer",
            Self::Alarm => "alarm",
            Self::Refusal => "refusal",
            Self::Backup => "backup",
            Self::Restart => "restart",
        }
    }
}

impl Event {
    pub fn text(&self) -> String {
        match self.kind {
            EventKind::Refusal => {
                format!("{} refused {}", self.subject, counted(self.refused_calls, "call", "calls"))
            }
            _ => self.subject.clone(),
        }
    }
}

impl Events {
    pub fn starting(start: Instant) -> Self {
        let mut events = Self::default();
        let is_trouble = false;
        events.add(start, EventKind::Restart, is_trouble, "the sidecar started".to_owned());
        events
    }

    pub fn newest_first(&self) -> impl Iterator<Item = &Event> {
        self.list.iter().rev()
    }

    /// Adds what has changed since the previous response of core.
    pub fn record_core(&mut self, response: &ObserveResponse, at: Instant) {
        // The boot id is 0 while core starts.
        if let Some(process) = &response.process
            && process.boot_id != 0
            && process.boot_id != self.boot_id
        {
            self.record_start(process, at);
        }
        // In other phases core reports neither a leader nor alarms.
        if matches!(phase(response), Phase::Serving | Phase::Draining) {
            if let Some(consensus) = &response.consensus {
                self.record_transfer(consensus, at);
                self.record_leader(consensus, at);
            }
            self.record_alarms(response, at);
            self.forget_former_quotas(response);
            self.record_refusals(response, at);
        }
    }

    /// Adds an event for a new backup, and for each backup step that has begun to fail. `now_ms` is
    /// the wall-clock time at `now`.
    pub fn record_backups(&mut self, state: &BackupState, now: Instant, now_ms: i64) {
        if let Some(backup_ms) = state.backup_ms
            && self.newest_backup_ms.is_none_or(|recorded_ms| backup_ms > recorded_ms)
        {
            let at = now.checked_sub(state.age(backup_ms, now_ms)).unwrap_or(now);
            let is_trouble = false;
            self.add(at, EventKind::Backup, is_trouble, "a backup was made".to_owned());
            self.newest_backup_ms = Some(backup_ms);
        }
        let failing: BTreeSet<_> = state.failures.keys().copied().collect();
        let before = std::mem::replace(&mut self.failing_steps, failing.clone());
        for step in failing.difference(&before) {
            let is_trouble = true;
            self.add(now, EventKind::Backup, is_trouble, step.failure().to_owned());
        }
    }

    /// Adds an event for a core process that has not been seen before.
    fn record_start(&mut self, process: &Process, now: Instant) {
        let is_restart = self.boot_id != 0;
        let verb = if is_restart { "restarted" } else { "started" };
        let started = now.checked_sub(Duration::from_millis(process.uptime_ms)).unwrap_or(now);
        let subject = format!("core {} {verb}", process.version);
        let is_trouble = is_restart;
        self.add(started, EventKind::Restart, is_trouble, subject);
        self.boot_id = process.boot_id;
        // A restarted core counts from 0, so all its refusals are new.
        self.refusal_totals = if is_restart { Some(BTreeMap::new()) } else { None };
    }

    fn record_leader(&mut self, consensus: &Consensus, at: Instant) {
        let Consensus { term, leader_id, .. } = *consensus;
        let leader = (leader_id != 0).then_some(Leader { term, id: leader_id });
        if self.leader == leader {
            return;
        }
        self.leader = leader;
        let subject = match leader {
            None => "this member lost its leader".to_owned(),
            Some(_) => {
                let name = name_of(consensus, leader_id);
                // The first leader may have been elected long before the sidecar started.
                let is_first = self.list.iter().all(|event| event.kind != EventKind::Election);
                let verb = if is_first { "is" } else { "became" };
                format!("{name} {verb} the leader in term {term}")
            }
        };
        let is_trouble = leader.is_none();
        self.add(at, EventKind::Election, is_trouble, subject);
    }

    fn record_transfer(&mut self, consensus: &Consensus, now: Instant) {
        let Some(transfer) = consensus.voluntary_transfer else { return };
        if self.transfer_id == Some(transfer.id) {
            return;
        }
        self.transfer_id = Some(transfer.id);
        let subject = format!(
            "{} asked {} to lead, because {}",
            name_of(consensus, transfer.from),
            name_of(consensus, transfer.to),
            transfer.reason().explanation()
        );
        let at = now.checked_sub(Duration::from_millis(transfer.age_ms)).unwrap_or(now);
        let is_trouble = transfer.reason() != TransferReason::Priority;
        self.add(at, EventKind::Transfer, is_trouble, subject);
    }

    fn record_alarms(&mut self, response: &ObserveResponse, at: Instant) {
        let raised: BTreeSet<_> = response.alarms.iter().map(|it| alarm_name(it.kind())).collect();
        let before = std::mem::replace(&mut self.alarms, raised.clone());
        for name in raised.symmetric_difference(&before) {
            let is_raised = raised.contains(name);
            let verb = if is_raised { "raised" } else { "cleared" };
            self.add(at, EventKind::Alarm, is_raised, format!("the alarm {name} was {verb}"));
        }
    }

    /// Removes the events of the quotas that core has stopped naming, because it may be hiding
    /// their prefixes now.
    fn forget_former_quotas(&mut self, response: &ObserveResponse) {
        let current = response.quotas.iter().map(quota_subject).collect();
        let before = std::mem::replace(&mut self.quotas, current);
        self.list.retain(|it| !before.contains(&it.subject) || self.quotas.contains(&it.subject));
    }

    fn record_refusals(&mut self, response: &ObserveResponse, at: Instant) {
        // A trial quota or limit only counts calls, and refuses none.
        let quotas = response.quotas.iter().filter(|quota| !quota.is_trial && quota.refused > 0);
        let quotas = quotas.map(|quota| (quota_subject(quota), quota.refused));
        let rules = response.rate_rules.iter().filter(|rule| !rule.is_trial && rule.refused > 0);
        let rules = rules.map(|rule| (format!("the rate limit {}", rule.rule), rule.refused));
        let totals: BTreeMap<_, _> = quotas.chain(rules).collect();
        let previous_totals = self.refusal_totals.replace(totals.clone());
        let Some(previous_totals) = previous_totals else { return };
        for (subject, total) in totals {
            let previous_total = previous_totals.get(&subject).copied().unwrap_or(0);
            if total > previous_total {
                self.add_refusals(at, subject, total - previous_total);
            }
        }
    }

    /// Adds an event for refused calls. It replaces a recent event of the same quota or limit, and
    /// includes that event's calls.
    fn add_refusals(&mut self, at: Instant, subject: String, mut refused_calls: u64) {
        let is_continued =
            |event: &Event| event.subject == subject && at - event.at < REFUSAL_PAUSE;
        if let Some(position) = self.list.iter().position(is_continued) {
            let replaced = self.list.remove(position);
            refused_calls += replaced.refused_calls;
        }
        self.insert(Event {
            at,
            kind: EventKind::Refusal,
            is_trouble: true,
            subject,
            refused_calls,
        });
    }

    fn add(&mut self, at: Instant, kind: EventKind, is_trouble: bool, subject: String) {
        self.insert(Event { at, kind, is_trouble, subject, refused_calls: 0 });
    }

    /// Inserts the event in order of time, and drops the oldest event of its kind if there are too
    /// many.
    fn insert(&mut self, event: Event) {
        let kind = event.kind;
        let position = self.list.partition_point(|earlier| earlier.at <= event.at);
        self.list.insert(position, event);
        let is_same_kind = |event: &Event| event.kind == kind;
        if self.list.iter().filter(|event| is_same_kind(event)).count() > EVENTS_MAX
            && let Some(oldest) = self.list.iter().position(is_same_kind)
        {
            self.list.remove(oldest);
        }
    }
}

fn name_of(consensus: &Consensus, id: u64) -> String {
    let member = consensus.members.iter().find(|member| member.id == id);
    member.map_or_else(|| words::id(id), crate::health::response::name)
}

fn quota_subject(quota: &PrefixQuota) -> String {
    format!("the quota of {}", quota.prefix)
}

#[cfg(test)]
mod tests {
    use metastore_messages::admin::{AlarmKind, RaisedAlarm, VoluntaryTransfer};

    use super::*;
    use crate::admin::fake_core::serving;

    /// A second, and what happens to core's response then.
    type Change<'c> = (u64, &'c dyn Fn(&mut ObserveResponse));

    /// Applies each change to one response, and returns the texts of one kind.
    fn texts(kind: EventKind, steps: &[Change<'_>]) -> Vec<String> {
        let start = Instant::now();
        let mut events = Events::starting(start);
        let mut response = serving();
        for (second, change) in steps {
            change(&mut response);
            events.record_core(&response, start + Duration::from_secs(*second));
        }
        events.newest_first().filter(|event| event.kind == kind).map(Event::text).collect()
    }

    fn refused(refused: u64) -> impl Fn(&mut ObserveResponse) {
        move |response| {
            let quota = PrefixQuota { prefix: "/a/".to_owned(), refused, ..Default::default() };
            response.quotas = vec![PrefixQuota { is_trial: true, ..quota.clone() }, quota];
        }
    }

    #[test]
    fn refusals_are_one_event_until_they_pause() {
        let steps: [Change<'_>; 5] = [
            (0, &refused(100)),
            (1, &refused(103)),
            (50, &refused(110)),
            (100, &refused(110)),
            (111, &refused(111)),
        ];
        let expected = ["the quota of /a/ refused 1 call", "the quota of /a/ refused 10 calls"];
        assert_eq!(texts(EventKind::Refusal, &steps), expected);
    }

    #[test]
    fn a_restart_clears_no_alarm() {
        let raise = |response: &mut ObserveResponse| {
            let kind = AlarmKind::Nospace.into();
            response.alarms = vec![RaisedAlarm { kind, ..RaisedAlarm::default() }];
            response.process.as_mut().unwrap().set_phase(Phase::Serving);
        };
        let open = |response: &mut ObserveResponse| {
            response.alarms.clear();
            response.process.as_mut().unwrap().set_phase(Phase::Opening);
        };
        let clear = |response: &mut ObserveResponse| response.alarms.clear();
        let found = texts(EventKind::Alarm, &[(0, &raise), (1, &open), (2, &raise), (3, &clear)]);
        assert_eq!(found, ["the alarm NOSPACE was cleared", "the alarm NOSPACE was raised"]);
    }

    #[test]
    fn a_voluntary_transfer_is_one_event_although_core_forgets_it_at_a_restart() {
        let report = |id: Option<u64>, reason: TransferReason| {
            move |response: &mut ObserveResponse| {
                let transfer = |id| VoluntaryTransfer {
                    id,
                    from: 0xb1,
                    to: 0xb2,
                    reason: reason.into(),
                    age_ms: 0,
                };
                response.consensus.as_mut().unwrap().voluntary_transfer = id.map(transfer);
            }
        };
        let first = report(Some(7), TransferReason::SlowDisk);
        let forgotten = report(None, TransferReason::Unspecified);
        let second = report(Some(8), TransferReason::Priority);
        let steps: [Change<'_>; 4] = [(0, &first), (1, &forgotten), (2, &first), (400, &second)];
        let expected = [
            "b1 asked b2 to lead, because the new leader has a higher priority",
            "b1 asked b2 to lead, because the old leader's disk is far slower",
        ];
        assert_eq!(texts(EventKind::Transfer, &steps), expected);
    }

    #[test]
    fn only_the_newest_events_of_a_kind_are_kept() {
        let elect = |response: &mut ObserveResponse| {
            let consensus = response.consensus.as_mut().unwrap();
            consensus.leader_id = 10;
            consensus.term += 1;
        };
        let steps: Vec<Change<'_>> = (0..9).map(|second| (second, &elect as _)).collect();
        assert_eq!(texts(EventKind::Election, &steps).len(), EVENTS_MAX);
        assert!(texts(EventKind::Restart, &steps).contains(&"the sidecar started".to_owned()));
    }
}
