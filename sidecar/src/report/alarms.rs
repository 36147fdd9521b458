//! Explains an alarm in the status report: its cause, and the commands that clear it.

use metastore_messages::admin::{self as pb, AlarmCause, AlarmKind, ObserveResponse};

use super::numbers::at_least_zero;
use crate::disk::space::Space;

const MEBIBYTE: u64 = 1 << 20;

/// The facts about the member's host on which the suggested commands depend.
#[derive(Clone, Copy)]
pub(super) struct Host {
    pub is_in_pod: bool,
    /// The bytes of the data volume, or `None` if they could not be measured.
    pub volume: Option<Space>,
}

pub(super) fn cause_in_words(alarm: &pb::RaisedAlarm) -> &'static str {
    match alarm.cause() {
        AlarmCause::Unspecified => "for a reason unknown here",
        AlarmCause::Quota => "a write would have exceeded the quota",
        AlarmCause::Disk => {
            "the disk has too little free space or too few inodes; core clears this alarm itself"
        }
        AlarmCause::Operator => "raised by an operator",
        AlarmCause::Comparison => "the members have different data, and no majority agrees",
    }
}

/// The shell commands with which an operator can clear a NOSPACE alarm. Other alarms have none.
pub(super) fn clearing_commands(
    host: Host,
    response: &ObserveResponse,
    alarm: &pb::RaisedAlarm,
) -> Vec<String> {
    let revision = response.history.as_ref().map_or(0, |history| history.revision);
    let compact = format!("etcdctl compact {revision}   # a delete changes this number");
    let raise_quota = raise_quota_command(host, response);
    let disarm = "etcdctl alarm disarm".to_owned();
    // A standby refuses deletes and compactions.
    let is_standby = response.standby.is_some();
    match (alarm.kind(), alarm.cause()) {
        (AlarmKind::Nospace, AlarmCause::Disk) if is_standby => vec!["# expand the volume".into()],
        (AlarmKind::Nospace, AlarmCause::Quota) if is_standby => vec![raise_quota, disarm],
        (AlarmKind::Nospace, AlarmCause::Disk) => vec![compact],
        (AlarmKind::Nospace, AlarmCause::Quota) => vec![
            "# either delete keys that you do not need (etcdctl del), and compact:".to_owned(),
            compact,
            "# or raise the quota:".to_owned(),
            raise_quota,
            "# then, in both cases:".to_owned(),
            disarm,
        ],
        (AlarmKind::Nospace, _) => vec![disarm],
        // No command: the operator must repair the data before disarming the alarm.
        (AlarmKind::Corrupt | AlarmKind::Unspecified, _) => Vec::new(),
    }
}

/// The command that sets a larger quota, or a shell comment if the volume is too small for one.
fn raise_quota_command(host: Host, response: &ObserveResponse) -> String {
    // Suggest at least 1 MiB, because the value 0 would select the default quota.
    let quota_mebibytes = larger_quota(host, response).map(|bytes| (bytes / MEBIBYTE).max(1));
    match quota_mebibytes {
        Some(mebibytes) if host.is_in_pod => format!(
            "helm upgrade RELEASE CHART --reset-then-reuse-values --set core.quotaBackendBytes={mebibytes}Mi"
        ),
        Some(mebibytes) => format!(
            "METASTORE_QUOTA_BACKEND_BYTES={mebibytes}MiB   # in METASTORE_ENV_FILE, or restart"
        ),
        None => "# a larger quota needs a larger volume".to_owned(),
    }
}

/// A quota to suggest: twice the present quota, or as much as fits on the volume if that is less.
/// Returns `None` if the increase would be 5 % or less.
fn larger_quota(host: Host, response: &ObserveResponse) -> Option<u64> {
    let disk = response.disk?;
    let quota = at_least_zero(disk.quota_bytes);
    let space = host.volume?;
    let free = space.free.saturating_sub(disk.keep_free_bytes);
    let data_and_free = at_least_zero(disk.logical_bytes).saturating_add(free);
    // A quota above this size would cause a warning, because the disk would fill up before the
    // quota is reached.
    let usable_volume =
        space.total.saturating_sub(disk.keep_free_bytes).saturating_sub(disk.ballast_bytes);
    let larger = quota.saturating_mul(2).min(data_and_free).min(usable_volume);
    let five_percent = quota / 20;
    (larger > quota.saturating_add(five_percent)).then_some(larger)
}
