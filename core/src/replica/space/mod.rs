//! Checks whether the disk and the quotas have space for a command, and decides on the alarm
//! NOSPACE.

pub(super) mod alarms;
pub(super) mod delete_cost;
pub(super) mod disk_share;
mod kept_values;
mod measurement;
pub mod prefix_quota;
pub(super) mod quota;
pub(super) mod scratch;
mod thresholds;
pub(super) mod transfer_cost;
