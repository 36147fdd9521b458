//! Decides when to raise or clear the alarm NOSPACE for a member's disk, and logs every alarm that
//! is raised or cleared.

use metastore_domain::Command;
use metastore_domain::alarm::{Alarm, AlarmCause, AlarmKind, Alarms};
use metastore_domain::cluster::membership::Membership;

use crate::replica::status::reservations::Level;

/// Returns the command that raises the member's disk alarm at a low level, or clears it at an ample
/// level. Returns `None` if nothing has to change.
pub(crate) fn command_for_disk_level(
    member: u64,
    level: Level,
    alarms: &Alarms,
) -> Option<Command> {
    let kind = AlarmKind::NoSpace;
    let cause = AlarmCause::Disk;
    let clear_command = clear_command_for_disk(member, alarms);
    let is_raised = clear_command.is_some();
    match level {
        Level::Low if !is_raised => Some(Command::RaiseAlarm { member, kind, cause }),
        Level::Ample => clear_command,
        Level::Low | Level::Between => None,
    }
}

/// The command that clears the alarm of a member's disk; `None` if it is not raised.
pub(crate) fn clear_command_for_disk(member: u64, alarms: &Alarms) -> Option<Command> {
    let kind = AlarmKind::NoSpace;
    let cause = AlarmCause::Disk;
    let is_raised = alarms.all().contains(&Alarm { member, kind, cause });
    is_raised.then_some(Command::ClearAlarm { member, kind, cause })
}

/// Writes one line to the log for each alarm that is raised, and one when it is cleared.
#[derive(Debug, Default)]
pub(crate) struct AlarmLog {
    logged: Vec<Alarm>,
}

impl AlarmLog {
    /// Logs the alarms that were raised or cleared since the last call. The first call must come
    /// after the replay of the raft log, so that a restart logs only the alarms that are still
    /// raised.
    pub(crate) fn log_changes(&mut self, alarms: &Alarms, membership: &Membership) {
        let raised = alarms.all();
        if self.logged == raised {
            return;
        }
        let member_name = |id: u64| membership.members.get(&id).map_or("", |it| it.name.as_str());
        for alarm in raised.iter().filter(|alarm| !self.logged.contains(alarm)) {
            let member = format!("{:x}", alarm.member);
            tracing::warn!(
                name = member_name(alarm.member),
                member,
                "the alarm {} is raised: {}",
                alarm_name(alarm),
                advice(alarm)
            );
        }
        for alarm in self.logged.iter().filter(|alarm| !raised.contains(alarm)) {
            let member = format!("{:x}", alarm.member);
            let now = match raised {
                [] => "writes are accepted again",
                _ => "another alarm is still raised",
            };
            tracing::warn!(
                name = member_name(alarm.member),
                member,
                "the alarm {} is cleared: {now}",
                alarm_name(alarm)
            );
        }
        self.logged = raised.to_vec();
    }
}

fn alarm_name(alarm: &Alarm) -> &'static str {
    match (alarm.kind, alarm.cause) {
        (AlarmKind::Corrupt, _) => "CORRUPT",
        (AlarmKind::NoSpace, AlarmCause::Disk) => "NOSPACE for the disk",
        (AlarmKind::NoSpace, AlarmCause::Quota) => "NOSPACE for the quota",
        (AlarmKind::NoSpace, AlarmCause::Operator | AlarmCause::Comparison) => {
            "NOSPACE by a client"
        }
    }
}

/// Why the alarm is raised, and what to do.
fn advice(alarm: &Alarm) -> &'static str {
    match (alarm.kind, alarm.cause) {
        (AlarmKind::Corrupt, AlarmCause::Comparison) => {
            "the members have different data, and all writes are refused; do not clear the alarm yet: choose \
             the member to keep, as docs/operations/recovery.md#clear-the-corrupt-alarm says"
        }
        (AlarmKind::Corrupt, _) => {
            "all writes are refused; compare the data with a backup, and run `etcdctl alarm \
             disarm`"
        }
        (AlarmKind::NoSpace, AlarmCause::Disk) => {
            "little space is free, and writes that need space are refused; expand the volume, or \
             delete keys and compact history. Core clears this alarm when there is space again"
        }
        (AlarmKind::NoSpace, AlarmCause::Quota) => {
            "the data has reached the quota, and writes that need space are refused; delete keys and \
             compact history, or raise METASTORE_QUOTA_BACKEND_BYTES; then run `etcdctl alarm \
             disarm`"
        }
        (AlarmKind::NoSpace, AlarmCause::Operator | AlarmCause::Comparison) => {
            "writes that need space are refused until `etcdctl alarm disarm`"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_of_the_disk_follows_its_level() {
        let member = 7;
        let kind = AlarmKind::NoSpace;
        let cause = AlarmCause::Disk;
        let raised = Alarms::new(vec![Alarm { member, kind, cause }]);
        // An alarm of another cause does not count.
        let other = Alarms::new(vec![Alarm { member, kind, cause: AlarmCause::Quota }]);
        let raise = Some(Command::RaiseAlarm { member, kind, cause });
        let clear = Some(Command::ClearAlarm { member, kind, cause });
        for (level, alarms, due) in [
            (Level::Low, &other, raise),
            (Level::Low, &raised, None),
            (Level::Between, &raised, None),
            (Level::Between, &other, None),
            (Level::Ample, &raised, clear),
            (Level::Ample, &other, None),
        ] {
            assert_eq!(command_for_disk_level(member, level, alarms), due, "{level:?}");
        }
    }
}
