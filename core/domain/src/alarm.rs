//! Alarms, and what each forbids.

use super::Rejection;

/// What is wrong. The numbers are etcd's `AlarmType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    NoSpace = 1,
    Corrupt = 2,
}

/// Why an alarm was raised. Core clears the cause `Disk` when there is space again. `etcdctl alarm
/// disarm` clears every cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmCause {
    Quota = 1,
    Disk = 2,
    Operator = 3,
    /// A comparison has shown that the members have different data, and no majority agrees.
    Comparison = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub member: u64,
    pub kind: AlarmKind,
    pub cause: AlarmCause,
}

/// The alarms that are currently raised, in sorted order. They are part of the replicated state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alarms {
    raised: Vec<Alarm>,
}

impl Alarms {
    pub fn new(mut raised: Vec<Alarm>) -> Self {
        raised.sort();
        Self { raised }
    }

    /// The alarms as clients see them: one for each member and kind, whatever its causes are.
    pub fn listed(&self) -> Vec<Alarm> {
        let mut listed = self.raised.clone();
        listed.dedup_by_key(|alarm| (alarm.member, alarm.kind));
        listed
    }

    pub fn all(&self) -> &[Alarm] {
        &self.raised
    }

    pub fn is_raised(&self, kind: AlarmKind) -> bool {
        self.raised.iter().any(|alarm| alarm.kind == kind)
    }

    pub fn raise(&mut self, alarm: Alarm) {
        if let Err(index) = self.raised.binary_search(&alarm) {
            self.raised.insert(index, alarm);
        }
    }

    /// Removes the matching alarms and returns them. If `cause` is `Operator`, alarms of every
    /// cause match.
    pub fn clear(&mut self, member: u64, kind: AlarmKind, cause: AlarmCause) -> Vec<Alarm> {
        let matches = |alarm: &Alarm| {
            alarm.member == member
                && alarm.kind == kind
                && (cause == AlarmCause::Operator || alarm.cause == cause)
        };
        let cleared = self.raised.iter().copied().filter(matches).collect();
        self.raised.retain(|alarm| !matches(alarm));
        cleared
    }

    /// Removes the alarms of a removed member. Returns whether it had any.
    pub fn forget(&mut self, member: u64) -> bool {
        let before = self.raised.len();
        self.raised.retain(|alarm| alarm.member != member);
        self.raised.len() < before
    }

    /// Checks a command that makes the store grow. Fails while NOSPACE or CORRUPT is raised.
    pub fn check_growth_allowed(&self) -> Result<(), Rejection> {
        self.check_not_corrupt()?;
        if self.is_raised(AlarmKind::NoSpace) { Err(Rejection::NoSpace) } else { Ok(()) }
    }

    /// Checks any change of keys or leases. Fails while CORRUPT is raised.
    pub fn check_not_corrupt(&self) -> Result<(), Rejection> {
        if self.is_raised(AlarmKind::Corrupt) { Err(Rejection::Corrupt) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alarm(cause: AlarmCause) -> Alarm {
        Alarm { member: 7, kind: AlarmKind::NoSpace, cause }
    }

    #[test]
    fn an_alarm_of_two_causes_stays_until_both_are_gone() {
        let mut alarms = Alarms::default();
        alarms.raise(alarm(AlarmCause::Quota));
        alarms.raise(alarm(AlarmCause::Disk));
        assert_eq!(alarms.listed().len(), 1);
        assert_eq!(alarms.clear(7, AlarmKind::NoSpace, AlarmCause::Disk).len(), 1);
        assert!(alarms.check_growth_allowed().is_err());
        assert_eq!(alarms.clear(7, AlarmKind::NoSpace, AlarmCause::Operator).len(), 1);
        assert!(alarms.check_growth_allowed().is_ok());
    }

    #[test]
    fn raising_twice_is_raising_once() {
        let mut alarms = Alarms::default();
        alarms.raise(alarm(AlarmCause::Quota));
        alarms.raise(alarm(AlarmCause::Quota));
        assert_eq!(alarms.all().len(), 1);
    }
}
