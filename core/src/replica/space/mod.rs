//! Whether the disk and the quota have space for a command, and the alarm if they have not.

pub(super) mod alarms;
pub(super) mod delete_cost;
pub(super) mod disk_share;
pub mod prefix_quota;
pub(super) mod quota;
pub(super) mod scratch;
pub(super) mod transfer_cost;
